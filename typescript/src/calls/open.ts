import { type Client, connectionOf } from '../client.js';
import { nothing } from '../core/abort.js';
import type { Connection } from '../core/connection.js';
import { Gate } from '../core/gate.js';
import { invalid, SinewError } from '../errors.js';
import { Body } from '../payload.js';
import { EMPTY } from '../wire/bytes.js';
import { ITEMS_IN, ITEMS_OUT } from '../wire/calls.js';
import { Answers, toResult } from './answers.js';
import { Caller } from './caller.js';
import { Input, packItem } from './input.js';
import { specify } from './spec.js';
import type { CallOptions } from './types.js';

/**
 * Opens a call with a stream in each direction. Unlike `exchange`, it takes nothing from a source, so an item that
 * cannot be sent stays with the program.
 *
 * @example
 * ```ts
 * await using call = open(client, 'text.upper');
 * await call.send('hello');
 * await call.finish();
 * for await (const answer of call) console.log(answer.text);
 * ```
 */
export function open(client: Client, name: string, options: CallOptions = {}): OpenCall {
  return new OpenCall(connectionOf(client), name, options);
}

/** Sends the items of a call, and yields its answers. Closing it before its end cancels the call. */
export class OpenCall extends Answers {
  readonly #connection: Connection;
  readonly #sender: Sender;
  #finishing: Promise<void> | undefined;

  /** @internal */
  constructor(connection: Connection, name: string, options: CallOptions) {
    const spec = specify(connection, name, undefined, options, ITEMS_IN | ITEMS_OUT);
    const sender = new Sender(connection, name);
    super(connection.use(Caller), spec, sender.input, toResult);
    this.#connection = connection;
    this.#sender = sender;
  }

  /**
   * Sends an item after all earlier ones, and waits until the provider's window has had room for it. Only an answer can
   * tell that the provider has read it. A provider may stop reading while its answers are unread.
   *
   * @throws SinewError with `'closed'` if the call has ended. The item was then not sent, and the call's error, if there
   * is one, is the `cause`.
   */
  async send(item: unknown): Promise<void> {
    if (this.#finishing) throw invalid('no item can be sent after finish()');

    const [bytes, mark] = packItem(item, this.#connection);
    await this.#sender.put(new Body(bytes, EMPTY, mark));
  }

  /**
   * Tells the provider that no more items follow. The answers go on until the provider ends them.
   *
   * @throws SinewError with `'closed'` if the call has failed before that. The call's error is the `cause`.
   */
  finish(): Promise<void> {
    return (this.#finishing ??= this.#sender.put(undefined));
  }

  /** @internal */
  override end(error?: Error): void {
    // An item that was written just now is first counted as sent.
    if (this.isOpen) {
      void Promise.resolve().then(() => {
        this.#sender.end(error);
      });
    }
    super.end(error);
  }
}

/** Hands items to the input of a call one by one, and tells of each whether it was sent. */
class Sender {
  readonly input: Input;
  readonly #procedure: string;
  readonly #turn: Gate;

  /** It is set while the input waits for an item. */
  #give: ((next: IteratorResult<unknown>) => void) | undefined;
  #given = 0;
  #outcome: { readonly error: Error | undefined } | undefined;

  constructor(connection: Connection, procedure: string) {
    this.#procedure = procedure;
    this.#turn = new Gate(connection, true);

    const next = (): Promise<IteratorResult<unknown>> =>
      new Promise((resolve) => {
        this.#give = resolve;
        this.#turn.wake();
      });
    this.input = new Input(procedure, { [Symbol.asyncIterator]: () => ({ next }) }, connection);
    this.input.onLoss = nothing;
    this.input.onSent = () => {
      this.#turn.wake();
    };
  }

  /** Sends an item, or without one the end of the stream. */
  async put(item: Body | undefined): Promise<void> {
    let number = Infinity;

    await this.#turn.wait(() => {
      if (this.input.sent >= number) return true;

      if (this.#outcome) {
        // A provider may complete the call without waiting for the end of the stream.
        const { error: cause } = this.#outcome;
        if (!item && !cause) return true;

        const text = `the call has ended, so the ${item ? 'item' : 'end of the stream'} was not sent`;
        throw new SinewError('closed', `${this.#procedure}: ${text}`, { cause });
      }

      if (this.#give && number === Infinity) {
        number = ++this.#given;
        this.#give(item ? { value: item } : { done: true, value: undefined });
        this.#give = undefined;
      }
      return false;
    });
  }

  end(error: Error | undefined): void {
    this.#outcome = { error };
    this.#turn.wake();
  }
}
