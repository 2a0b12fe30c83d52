// The statuses of a reply. Unlike an object's keys, these names do not end up in a bundle.

export const ok = 0;
export const application = 1;
export const noProvider = 2;
export const noPeers = 3;
export const notSent = 4;
export const unknown = 5;
export const overloaded = 6;
export const timedOut = 7;
export const cancelled = 8;
export const panicked = 9;
export const refused = 10;
