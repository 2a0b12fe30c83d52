import { AppError } from 'sinew';
import { NdArray, readArrays } from 'sinew/arrays';
import { bucket } from 'sinew/store';
import { mesh } from '../../mesh';

export async function POST() {
  const double = (...numbers) => mesh().call('double', new NdArray(Float32Array.from(numbers)), { raw: true });
  const { dtype, data } = readArrays(await double(1, -Infinity), 'any');

  return Response.json({
    isOtherCopy: globalThis.copyOfPage !== bucket,
    revision: await bucket(mesh(), 'notes').put('route', 'from the route'),
    doubled: `${dtype} ${data}`,
    isAppError: await double().catch((error) => error instanceof AppError),
  });
}
