// The text form of a public key: a libp2p peer id, in base58.

const ALPHABET = '123456789ABCDEFGHJKLMNPQRSTUVWXYZabcdefghijkmnopqrstuvwxyz';

/** The bytes before the key, which say that it is an Ed25519 key. Their leading zero is written as "1". */
const PREFIX = 0x24_08_01_12_20n;

/** Converting a key takes longer than the rest of a stored message, and neighbours mostly have the same publisher. */
// eslint-disable-next-line no-restricted-syntax -- it is only a cache
let last: { key: Uint8Array; id: string } | undefined;

export function peerId(key: Uint8Array): string {
  if (!last?.key.every((byte, index) => byte === key[index])) last = { key: new Uint8Array(key), id: convert(key) };
  return last.id;
}

function convert(key: Uint8Array): string {
  let number = key.reduce((sum, byte) => (sum << 8n) | BigInt(byte), PREFIX);
  let digits = '';
  for (; number > 0n; number /= 58n) digits = ALPHABET.charAt(Number(number % 58n)) + digits;
  return `1${digits}`;
}

export function keyOf(id: string): Uint8Array {
  let number = 0n;
  for (const digit of id) number = number * 58n + BigInt(ALPHABET.indexOf(digit));
  return Uint8Array.from({ length: 32 }, (_, index) => Number((number >> BigInt(248 - 8 * index)) & 0xffn));
}
