// A page and a route are in different bundles, so each has its own copy of the package.

import { AppError, serve } from 'sinew';
import { NdArray, readArrays } from 'sinew/arrays';
import { bucket } from 'sinew/store';
import { mesh } from '../mesh';

export const dynamic = 'force-dynamic';

function double(request) {
  const { data, shape } = readArrays(request, 'any');
  if (data.length === 0) throw new AppError(422, 'empty');
  return new NdArray(data.map((number) => number * 2), shape);
}

export default async function Page() {
  globalThis.copyOfPage = bucket;
  await (globalThis.serving ??= serve(mesh(), 'double', double));
  const revision = await bucket(mesh(), 'notes').put('page', 'from the page');
  return <p>{`revision ${revision}`}</p>;
}
