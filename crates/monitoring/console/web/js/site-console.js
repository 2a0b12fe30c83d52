// The page as the HTTP listener shows it, in place of `site.js`: the console.

export { alarms } from './console/access.js';
export { mayOpen } from './console/api.js';
export { enter, history, liveUrl, mesh } from './console/main.js';
