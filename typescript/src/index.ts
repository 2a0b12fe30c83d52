/**
 * The client of the Sinew mesh: publish and subscribe, calls, service discovery, and live views of presence and of
 * retained values. Streams, buckets and queues are in `sinew/store`, and arrays of numbers in `sinew/arrays`.
 *
 * @packageDocumentation
 */

export type { Answers } from './calls/answers.js';
export { describe, type Description } from './calls/describe.js';
export { open, type OpenCall } from './calls/open.js';
export { type Procedure, procedure, type StreamProcedure, streamProcedure } from './calls/procedure.js';
export { Reply, type Request } from './calls/request.js';
export type { AnsweredBy, Result } from './calls/result.js';
export { serve, type Serving } from './calls/serving.js';
export type * from './calls/types.js';
export { type Client, connect } from './client.js';
export type { Abortable, Feed, Lifetime } from './core/feed.js';
export type { Observable } from './core/observable.js';
export type { Status } from './core/status.js';
export { AppError, type ErrorCode, type Executed, ProviderLost, SinewError } from './errors.js';
export { type Hook, wrapCalls, wrapHandlers } from './hooks.js';
export { createClient, disconnect, renewToken, start } from './lifecycle.js';
export type { ConnectOptions, WebSocketConstructor, WebSocketLike } from './options.js';
export type { Body, HeadersInit } from './payload.js';
export * from './services/functions.js';
export type { Announcement } from './services/lease.js';
export type * from './services/types.js';
export type { ServiceWatch } from './services/watch.js';
export { type Demand, demand, type Wanted } from './topics/demand.js';
export type { Message } from './topics/message.js';
export type { Subscription } from './topics/subscription.js';
export * from './topics/types.js';
export * from './views/functions.js';
export type * from './views/types.js';
export type { LiveView } from './views/view.js';
