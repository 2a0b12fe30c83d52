"""Executes the jobs of the SDK's runner, which renews, limits and retries them."""

from __future__ import annotations

import contextlib
import inspect
import traceback
from collections.abc import Callable, Iterator
from typing import Any

from . import _codec, _marks, _native, _pulse, _rows, _signals, _trace
from ._attempt import Attempt
from ._causes import with_cause
from ._executing import Threads, until_ended
from ._hooks import Hook, around, is_function
from ._log import log
from ._session import Session
from ._waiting import ASYNCIO, Closing, block, finish, in_turns, start_task
from .errors import ConnectError, Denied, Error, GiveUp, Retry
from .options import RunOptions, WorkOptions
from .records import StoredMessage

# A thread cannot be ended at its time limit. With this many left over, jobs go back to other workers.
_MAX_OVERDUE_THREADS = 100


def ungrouped(error: BaseException) -> BaseException:
    """The first failure in a `TaskGroup`, which has ended its other tasks."""
    while isinstance(error, BaseExceptionGroup):
        error = error.exceptions[0]
    return error


def reason_of(error: BaseException) -> str:
    """What is stored with a failed job. The place comes last, because a long text loses its end."""
    text = traceback.format_exception_only(error)[0].strip()
    if isinstance(error, Retry | GiveUp):
        text = str(error) or text
    elif frames := traceback.extract_tb(error.__traceback__, limit=-1):
        text += f" ({frames[0].filename}:{frames[0].lineno})"
    return with_cause(text, error).encode(errors="replace").decode()


def _reader(kind: Any) -> Callable[[Attempt], Any]:
    if kind in (inspect.Parameter.empty, Attempt, StoredMessage):
        return lambda job: job
    if isinstance(kind, type) and issubclass(kind, StoredMessage):
        raise TypeError("a runner settles its jobs by itself: annotate the parameter as sinew.Attempt")
    decode = _codec.decoder(kind)

    def read(job: Attempt) -> Any:
        try:
            return decode(job._content(), _marks.mark_in(job.raw_headers))
        except ValueError as problem:
            raise GiveUp(f"invalid job: {problem}") from None

    return read


class _Handler:
    def __init__(self, name: str, function: Callable[..., Any], hooks: list[Hook]) -> None:
        self._name = name
        self._function = function
        self._hooks = hooks
        self.is_async = is_function(inspect.iscoroutinefunction, function)
        for hook in hooks:
            hook.check(self.is_async)

        try:
            signature = inspect.signature(function, eval_str=True)
        except ValueError:  # Some built-in functions have none.
            signature = inspect.signature(lambda job: None)

        kinds = [
            parameter.annotation
            for index, parameter in enumerate(signature.parameters.values())
            if index == 0 or (parameter.default is parameter.empty and parameter.kind < parameter.VAR_POSITIONAL)
        ]
        if len(kinds) - kinds.count(Attempt) > 1:
            raise TypeError(f"the handler of {name} gets one job, and a second parameter may be a sinew.Attempt")
        signature.bind(*kinds)
        self._arguments = [_reader(kind) for kind in kinds]

    async def execute(self, native: _native.Attempt) -> None:
        if (begun := native.begin()) is None:
            return
        row, deliveries = begun
        job = _rows.stored(Attempt, row, deliveries, native)

        try:
            trace = _trace.received(job.raw_headers)
            if trace is None and not self._hooks:
                await self._process(job)
            else:
                with _trace.handling(trace, f"process {self._name}", "CONSUMER"):
                    async with around(self._hooks, self.is_async, self._name, job):
                        await self._process(job)
        except Exception as error:
            cause = ungrouped(error)
            if isinstance(cause, Retry):
                native.fail(reason_of(cause), cause.delay)
            elif isinstance(cause, GiveUp):
                log.error("%s: job %d is given up: %s", self._name, job.seq, cause)
                native.give_up(reason_of(cause))
            else:
                log.exception("%s: job %d failed in attempt %d", self._name, job.seq, deliveries)
                native.fail(reason_of(cause), None)
        except BaseException as error:
            native.fail(reason_of(error), None)
            # A library's `sys.exit` would otherwise end the event loop.
            if not isinstance(error, SystemExit):
                raise
            log.exception("%s: job %d tried to exit", self._name, job.seq)
        else:
            native.finish()

    async def _process(self, job: Attempt) -> None:
        result = self._function(*[read(job) for read in self._arguments])
        if self.is_async:
            result = await result
        if result is not None:
            _check_done(result)


def _check_done(result: object) -> None:
    """A job must not count as finished while its code has not run."""
    if inspect.iscoroutine(result):
        result.close()
        raise TypeError("the handler has returned a coroutine: make it an `async def` that awaits it")
    if inspect.isgenerator(result) or inspect.isasyncgen(result):
        raise TypeError("the handler of a job must not yield")


def work_options(options: RunOptions) -> dict[str, object]:
    return {name: value for name, value in options.items() if name in WorkOptions.__annotations__}


class Runner(Closing):
    """Runs a handler for each job in the background, until it or its client is closed."""

    _attempts: _native.Source
    _runner: _native.Runner

    _has_handlers = True

    def __init__(self, session: Session, name: str, function: Callable[..., Any]) -> None:
        self._session = session
        self._name = name
        self._handler = _Handler(name, function, session.handler_hooks)
        self._waits: set[object] = set()
        self._has_raised = False
        if self._handler.is_async and session.style is not ASYNCIO:
            raise TypeError(f"the handler of {name} is `async def`, which needs the client of sinew.connect")

    def __repr__(self) -> str:
        return f"<sinew.Runner {self._name}>"

    def stop(self) -> None:
        """Takes no more jobs, and returns those that have not begun. It does not wait, so a handler may call it."""
        self._runner.stop()

    async def wait_closed(self) -> None:
        """Waits until it has stopped and finished its jobs. Raises if it has lost its queue or its permission."""
        self._waits.add(wait := self._runner.ended())
        try:
            await self._session.run(wait)
        except Error as error:
            self._has_raised = True
            self._session.failures.pop(self, None)
            if not (self._session.is_closed and isinstance(error, ConnectError | Denied)):
                raise
        finally:
            self._waits.discard(wait)

    async def close(self) -> None:
        """Stops, and waits for the running jobs. If that wait is interrupted, they fail."""
        try:
            self.stop()
            await self.wait_closed()
        finally:
            self._abandon()

    async def _open(self, consumer: _native.Consumer, options: RunOptions) -> Runner:
        own = {name: value for name, value in options.items() if name not in WorkOptions.__annotations__}
        self._attempts, self._runner = await self._session.run(_native.start_runner(consumer, own))
        self._session.offers.add(self)
        _pulse.start(self._session)

        if self._handler.is_async:
            _trace.outside().run(start_task, self._read())
        else:
            limit = (options.get("concurrency") or 1) + (_MAX_OVERDUE_THREADS if options.get("time_limit") else 0)
            try:
                execute = self._handler.execute
                Threads(self._name, self._reader_for_threads(), lambda attempt: finish(execute(attempt)), limit).add()
            except BaseException:
                self._abandon()
                raise
        return self

    async def _run(self, consumer: _native.Consumer, options: RunOptions) -> None:
        is_stopped = False

        def stop() -> None:
            nonlocal is_stopped
            is_stopped = True
            if self in self._session.offers:
                self.stop()

        # From before the first job, which may begin at once.
        with _signals.stopping(stop):
            await self._open(consumer, options)
            try:
                if is_stopped:
                    self.stop()
                await self.wait_closed()
            finally:
                self._abandon()

    async def _read(self) -> None:
        try:
            while attempt := self._attempts.take() or await ASYNCIO.run(self._attempts.next()):
                start_task(self._execute_in_task(attempt))
            with self._passing_on_failure():
                await ASYNCIO.run(self._runner.ended())
        except BaseException:
            # The event loop is ending.
            self._abandon()
            raise

    def _reader_for_threads(self) -> Callable[[], Any]:
        take = in_turns(self._attempts)

        def read() -> Any:
            if (attempt := take()) is None and self in self._session.offers:
                with self._passing_on_failure():
                    block(self._runner.ended())
            return attempt

        return read

    @contextlib.contextmanager
    def _passing_on_failure(self) -> Iterator[None]:
        """A program that waits only for its client must not look healthy while it takes no jobs."""
        try:
            yield
        except Error as error:
            if self in self._session.offers and not self._waits and not self._has_raised:
                self._session.fail(self, error)

    async def _execute_in_task(self, attempt: _native.Attempt) -> None:
        await until_ended(attempt, self._handler.execute(attempt))

    def _prepare_withdrawal(self) -> None:
        """No other offer waits for a runner."""

    def _withdraw(self) -> _native.Operation[None]:
        self.stop()
        return self._runner.ended()

    def _abandon(self) -> None:
        self._session.offers.discard(self)
        self._runner.abort()
        self._attempts.close()
