"""The classes of `sinew.blocking` for stored data. They are imported at their first use, with the records."""

from __future__ import annotations

from typing import Self

from . import _feeds, _lock, _objects, _runner, _streams, _transaction
from ._wrapping import Feed, _blocks, _Closing, _feed, _opens, _same, _wait, _Wrapper
from .records import Stored


class Receipt(_Wrapper[_streams.Receipt]):
    __doc__ = _streams.Receipt.__doc__

    wait = _blocks(_streams.Receipt.wait)


class Transaction(_Wrapper[_transaction.Transaction]):
    __doc__ = _transaction.Transaction.__doc__

    publish = _same(_transaction.Transaction.publish)
    put = _same(_transaction.Transaction.put)
    delete = _same(_transaction.Transaction.delete)
    push = _same(_transaction.Transaction.push)
    finish = _same(_transaction.Transaction.finish)
    commit = _blocks(_transaction.Transaction.commit)

    @property
    def stored(self) -> list[Stored]:
        return self._inner.stored

    def __enter__(self) -> Self:
        return self

    def __exit__(self, kind: type[BaseException] | None, *_: object) -> None:
        _wait(self._inner.__aexit__(kind))


class Job(_streams.Delivery):
    """A message for a worker. `with job` acknowledges it, or reports a failure if the block raises."""

    __slots__ = ()

    ack = _blocks(_streams.Job.ack)
    nak = _blocks(_streams.Job.nak)
    term = _blocks(_streams.Job.term)
    release = _blocks(_streams.Job.release)
    progress = _blocks(_streams.Job.progress)
    renew = _blocks(_streams.Job.renew)
    _exit = _blocks(_streams.Job.__aexit__)

    @property
    def _inner(self) -> _streams.Delivery:
        return self

    def __enter__(self) -> Self:
        self._enter()
        return self

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None = None, *_: object) -> None:
        self._exit(kind, error)


def _jobs(inner: _feeds.Feed[_streams.Job]) -> Feed[Job]:
    return Feed(inner, lambda job: Job(**job._fields()))


class Runner(_Closing[_runner.Runner]):
    __doc__ = _runner.Runner.__doc__

    stop = _same(_runner.Runner.stop)
    wait_closed = _blocks(_runner.Runner.wait_closed)


class Lock(_Closing[_lock.Lock]):
    __doc__ = _lock.Lock.__doc__

    check = _same(_lock.Lock.check)
    lost = _blocks(_lock.Lock.lost)

    @property
    def name(self) -> str:
        return self._inner.name

    @property
    def fence(self) -> int:
        return self._inner.fence

    @property
    def held(self) -> bool:
        return self._inner.held


class Objects(_Wrapper[_objects.Objects]):
    __doc__ = _objects.Objects.__doc__

    put = _blocks(_objects.Objects.put)
    put_file = _blocks(_objects.Objects.put_file)
    get = _blocks(_objects.Objects.get)
    get_file = _blocks(_objects.Objects.get_file)
    info = _blocks(_objects.Objects.info)
    delete = _blocks(_objects.Objects.delete)
    list = _blocks(_objects.Objects.list)

    @property
    def name(self) -> str:
        return self._inner.name


class DeadLetters(_Wrapper[_streams.DeadLetters]):
    __doc__ = _streams.DeadLetters.__doc__

    requeue = _blocks(_streams.DeadLetters.requeue)
    republish = _blocks(_streams.DeadLetters.republish)
    discard = _blocks(_streams.DeadLetters.discard)
    list = _blocks(_streams.DeadLetters.list)

    @property
    def name(self) -> str:
        return self._inner.name


class _Managed(_Wrapper[_streams.Managed]):
    create = _blocks(_streams.Managed.create)
    update = _blocks(_streams.Managed.update)
    info = _blocks(_streams.Managed.info)
    replies = _blocks(_streams.Managed.replies)
    consumers = _blocks(_streams.Managed.consumers)
    schedules = _blocks(_streams.Managed.schedules)
    unschedule = _blocks(_streams.Managed.unschedule)
    remove = _blocks(_streams.Managed.remove)

    @property
    def name(self) -> str:
        return self._inner.name


class Stream(_Managed):
    __doc__ = _streams.Stream.__doc__

    read = _opens(_streams.Stream.read, _feed)
    consume = _opens(_streams.Stream.consume, _jobs)
    runner = _opens(_streams.Stream.runner, Runner)
    run = _blocks(_streams.Stream.run)
    jobs = _blocks(_streams.Stream.jobs)
    order = _blocks(_streams.Stream.order)
    get = _blocks(_streams.Stream.get)
    last = _blocks(_streams.Stream.last)
    topics = _blocks(_streams.Stream.topics)
    purge = _blocks(_streams.Stream.purge)
    remove_consumer = _blocks(_streams.Stream.remove_consumer)


class Bucket(_Managed):
    __doc__ = _streams.Bucket.__doc__

    get = _blocks(_streams.Bucket.get)
    put = _blocks(_streams.Bucket.put)
    delete = _blocks(_streams.Bucket.delete)
    purge = _blocks(_streams.Bucket.purge)
    entries = _blocks(_streams.Bucket.entries)
    keys = _blocks(_streams.Bucket.keys)
    history = _blocks(_streams.Bucket.history)
    watch = _opens(_streams.Bucket.watch, _feed)


class Queue(_Managed):
    __doc__ = _streams.Queue.__doc__

    push = _blocks(_streams.Queue.push)
    send = _opens(_streams.Queue.send, Receipt)
    schedule = _blocks(_streams.Queue.schedule)
    work = _opens(_streams.Queue.work, _jobs)
    runner = _opens(_streams.Queue.runner, Runner)
    run = _blocks(_streams.Queue.run)
    jobs = _blocks(_streams.Queue.jobs)
    cancel = _blocks(_streams.Queue.cancel)
    order = _blocks(_streams.Queue.order)
    purge = _blocks(_streams.Queue.purge)
