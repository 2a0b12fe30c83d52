// Streams, consumers, buckets and objects with nats.go. Not part of CI. With Debian's packages golang-go and
// golang-github-nats-io-go-nats-dev, and a node that has a NATS listener:
//
//	GO111MODULE=off GOPATH=/usr/share/gocode go run tests/clients/jetstream.go nats://127.0.0.1:4222
//
// Debian 12 has nats.go 1.22, which is older than the package `jetstream`, so this uses `nats.JetStreamContext`.
package main

import (
	"bytes"
	"errors"
	"fmt"
	"log"
	"os"
	"reflect"
	"sort"
	"time"

	"github.com/nats-io/nats.go"
)

const patience = 30 * time.Second

func check(err error) {
	if err != nil {
		log.Panic(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

func equal[T any](found, expected T) {
	if !reflect.DeepEqual(found, expected) {
		log.Panicf("found %v, expected %v", found, expected)
	}
}

func fails(err, expected error) {
	if !errors.Is(err, expected) {
		log.Panicf("found the error %v, expected %v", err, expected)
	}
}

func number(message *nats.Msg) uint64 {
	return must(message.Metadata()).Sequence.Stream
}

func streams(js nats.JetStreamContext, name string) {
	_, err := js.StreamInfo(name)
	fails(err, nats.ErrStreamNotFound)
	config := nats.StreamConfig{Name: name, Subjects: []string{name + ".>"}, AllowDirect: true}
	equal(must(js.AddStream(&config)).Config, must(js.AddStream(&config)).Config)
	config.MaxMsgs = 5000
	_, err = js.AddStream(&config)
	fails(err, nats.ErrStreamNameAlreadyInUse)
	equal(must(js.UpdateStream(&config)).Config.MaxMsgs, 5000)

	equal(must(js.Publish(name+".a", []byte("first"), nats.MsgId("1"), nats.ExpectStream(name))).Sequence, 1)
	equal(must(js.Publish(name+".a", nil, nats.MsgId("1"))).Duplicate, true)
	equal(must(js.Publish(name+".a", nil, nats.ExpectLastSequence(1))).Sequence, 2)
	var receipts []nats.PubAckFuture
	for len(receipts) < 2000 {
		receipts = append(receipts, must(js.PublishAsync(name+".bulk", make([]byte, 4096))))
	}
	for index, receipt := range receipts {
		select {
		case ack := <-receipt.Ok():
			equal(ack.Sequence, uint64(index+3))
		case err := <-receipt.Err():
			check(err)
		}
	}

	equal(string(must(js.GetMsg(name, 1)).Data), "first")
	equal(must(js.GetLastMsg(name, name+".a", nats.DirectGet())).Sequence, 2)
	// These 8 MB need flow control.
	reader := must(js.SubscribeSync(name+".>", nats.OrderedConsumer()))
	for seq := uint64(1); seq <= 2002; seq++ {
		equal(number(must(reader.NextMsg(patience))), seq)
	}
	check(reader.Unsubscribe())
	check(js.DeleteMsg(name, 1))
	_, err = js.GetMsg(name, 1)
	fails(err, nats.ErrMsgNotFound)
	check(js.PurgeStream(name, &nats.StreamPurgeRequest{Subject: name + ".bulk"}))
	equal(must(js.StreamInfo(name)).State.Msgs, 1)
	check(js.DeleteStream(name))
}

func consumers(js nats.JetStreamContext, name string) {
	must(js.AddStream(&nats.StreamConfig{Name: name, Subjects: []string{name + ".>"}, Retention: nats.WorkQueuePolicy}))
	for _, topic := range []string{".pull", ".pull", ".push"} {
		must(js.Publish(name+topic, nil))
	}

	// The second call binds, and compares the consumer's settings with the options.
	options := []nats.SubOpt{nats.AckWait(time.Hour), nats.MaxDeliver(5), nats.MaxAckPending(10), nats.DeliverAll()}
	must(js.PullSubscribe(name+".pull", "pulled", options...))
	pull := must(js.PullSubscribe(name+".pull", "pulled", options...))
	next := func() *nats.Msg { return must(pull.Fetch(1, nats.MaxWait(patience)))[0] }
	first, second := next(), next()
	check(first.InProgress())
	check(first.AckSync())
	check(second.NakWithDelay(100 * time.Millisecond))
	again := next()
	equal([]uint64{number(again), must(again.Metadata()).NumDelivered}, []uint64{2, 2})
	check(again.AckSync())
	_, err := pull.Fetch(10, nats.MaxWait(200*time.Millisecond))
	fails(err, nats.ErrTimeout)

	pushed := make(chan *nats.Msg, 10)
	for member := 0; member < 2; member++ {
		must(js.ChanQueueSubscribe(name+".push", "group", pushed, nats.ManualAck()))
	}
	must(js.Publish(name+".push", nil))
	var sum uint64
	for count := 0; count < 2; count++ {
		message := <-pushed
		sum += number(message)
		check(message.AckSync())
	}
	equal(sum, 3+4)
	for must(js.StreamInfo(name)).State.Msgs > 0 {
		time.Sleep(20 * time.Millisecond)
	}
	check(js.DeleteConsumer(name, "pulled"))
	_, err = js.ConsumerInfo(name, "pulled")
	fails(err, nats.ErrConsumerNotFound)
	check(js.DeleteStream(name))
}

func buckets(js nats.JetStreamContext, name string) {
	bucket := must(js.CreateKeyValue(&nats.KeyValueConfig{Bucket: name, History: 5}))
	equal(must(bucket.Update("a", []byte("2"), must(bucket.Create("a", []byte("1"))))), 2)
	_, err := bucket.Create("a", nil)
	fails(err, nats.ErrKeyExists)
	equal(string(must(must(js.KeyValue(name)).Get("a")).Value()), "2")
	equal(string(must(bucket.GetRevision("a", 1)).Value()), "1")

	watcher := must(bucket.WatchAll())
	equal((<-watcher.Updates()).Revision(), 2)
	equal(<-watcher.Updates() == nil, true)
	check(bucket.Delete("a"))
	equal((<-watcher.Updates()).Operation(), nats.KeyValueDelete)
	check(watcher.Stop())
	_, err = bucket.Get("a")
	fails(err, nats.ErrKeyNotFound)
	equal(len(must(bucket.History("a"))), 3)
	check(bucket.Purge("a"))
	equal(len(must(bucket.History("a"))), 1)

	must(bucket.PutString("c", "x"))
	must(bucket.PutString("b", "x"))
	keys := must(bucket.Keys())
	sort.Strings(keys)
	equal(keys, []string{"b", "c"})
	check(js.DeleteKeyValue(name))
}

func objects(js nats.JetStreamContext, name string) {
	store := must(js.CreateObjectStore(&nats.ObjectStoreConfig{Bucket: name}))
	data := bytes.Repeat([]byte("0123456789"), 1_000_000)
	info := must(store.PutBytes("file", data))
	must(store.AddLink("link", info))
	equal(bytes.Equal(must(store.GetBytes("link")), data), true)
	must(store.PutString("file", "replaced"))
	equal(must(store.GetString("file")), "replaced")
	equal(len(must(store.List())), 2)
	check(store.Delete("link"))
	_, err := store.GetInfo("link")
	fails(err, nats.ErrObjectNotFound)
	check(store.Seal())
	_, err = store.PutString("late", "x")
	equal(err != nil, true)
	check(js.DeleteObjectStore(name))
}

func main() {
	if len(os.Args) != 2 {
		log.Fatal("usage: jetstream NATS_URL")
	}
	connection := must(nats.Connect(os.Args[1]))
	defer connection.Close()
	js := must(connection.JetStream(nats.MaxWait(patience)))
	for _, step := range []struct {
		name string
		run  func(nats.JetStreamContext, string)
	}{{"streams", streams}, {"consumers", consumers}, {"buckets", buckets}, {"objects", objects}} {
		name := step.name
		limit := time.AfterFunc(2*patience, func() { log.Fatalf("%s: timed out", name) })
		step.run(js, fmt.Sprintf("go-%s-%d", name, os.Getpid()))
		limit.Stop()
		fmt.Println(name, "ok")
	}
}
