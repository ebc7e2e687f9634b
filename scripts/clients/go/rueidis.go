package main

import (
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redis/rueidis"
	"github.com/redis/rueidis/rueidislock"
)

// checkRueidis tries automatic pipelining, commands on several keys, the client-side cache, messages and locks.
func checkRueidis(address, otherAddress string) {
	// rueidis takes a server that answers CLUSTER SLOTS for a cluster, and would split MSetNX. Nodes know it by its name.
	defaults := rueidis.ClientOption{InitAddress: []string{address}}
	forced := rueidis.ClientOption{InitAddress: []string{otherAddress}, ForceSingleClient: true}
	one, other := must(rueidis.NewClient(defaults)), must(rueidis.NewClient(forced))

	var workers sync.WaitGroup
	for range 16 {
		workers.Go(func() {
			for range 25 {
				check(one.Do(ctx, one.B().Incr().Key("rueidis:count").Build()).Error())
			}
		})
	}
	workers.Wait()
	expect("goroutines share a connection", 400, must(other.Do(ctx, other.B().Get().Key("rueidis:count").Build()).AsInt64()))

	check(one.Do(ctx, one.B().Mset().KeyValue().KeyValue("rueidis:ann", "1").KeyValue("rueidis:bob", "2").Build()).Error())
	both := other.B().Mget().Key("rueidis:ann", "rueidis:bob").Build()
	expect("a read of two slots", []string{"1", "2"}, must(other.Do(ctx, both).AsStrSlice()))
	rueidis.MSetNX(one, ctx, map[string]string{"rueidis:ann": "0", "rueidis:cy": "0"})
	expect("MSetNX sets all keys or none", 0, must(one.Do(ctx, one.B().Exists().Key("rueidis:cy").Build()).AsInt64()))

	cached := func() rueidis.RedisResult {
		return other.DoCache(ctx, other.B().Get().Key("rueidis:ann").Cache(), time.Hour)
	}
	check(cached().Error())
	expect("the client-side cache answers", true, cached().IsCacheHit())
	script := rueidis.NewLuaScript("return redis.call('INCRBY', KEYS[1], ARGV[1])")
	expect("a script", 5, must(script.Exec(ctx, one, []string{"rueidis:ann"}, []string{"4"}).AsInt64()))
	eventually("the client-side cache is invalidated", "5", func() string { return must(cached().ToString()) })

	messages := make(chan string, 1)
	subscriber, release := other.Dedicate()
	defer release()
	subscriber.SetPubSubHooks(rueidis.PubSubHooks{OnMessage: func(message rueidis.PubSubMessage) { messages <- message.Message }})
	check(subscriber.Do(ctx, subscriber.B().Subscribe().Channel("rueidis:news").Build()).Error())
	check(one.Do(ctx, one.B().Publish().Channel("rueidis:news").Message("hello").Build()).Error())
	expect("a message", "hello", next("a message", messages))

	guarded := func(options rueidis.ClientOption) {
		// This part checks exclusion, which must not depend on the machine's speed. checkFreeLocks has the default of 20 ms.
		locker := must(rueidislock.NewLocker(rueidislock.LockerOption{ClientOption: options, TryNextAfter: time.Second}))
		defer locker.Close()
		for range 10 {
			_, unlock, err := locker.WithContext(ctx, "lock")
			check(err)
			count := must(one.Do(ctx, one.B().Get().Key("rueidis:count").Build()).AsInt64())
			check(one.Do(ctx, one.B().Set().Key("rueidis:count").Value(fmt.Sprint(count+1)).Build()).Error())
			unlock()
		}
	}
	workers.Go(func() { guarded(forced) })
	workers.Go(func() { guarded(defaults) })
	workers.Wait()
	expect("a lock loses no update", 420, must(one.Do(ctx, one.B().Get().Key("rueidis:count").Build()).AsInt64()))

	checkFreeLocks("one node", address)
	checkFreeLocks("another node", otherAddress)
}

// checkFreeLocks has 16 goroutines take locks that nobody else wants, with the library's defaults. The goroutines share one
// connection, and give up on a script after 20 ms. So this fails if each pipelined script waits for the commit of the one before.
func checkFreeLocks(where, address string) {
	const goroutines, locksEach = 16, 8
	locker := must(rueidislock.NewLocker(rueidislock.LockerOption{ClientOption: rueidis.ClientOption{InitAddress: []string{address}}}))
	defer locker.Close()

	var taken atomic.Int32
	// One pause of the machine also costs 20 ms, on Redis too. Scripts that wait for each other lose locks in every attempt.
	for attempt := 1; attempt <= 3 && taken.Load() < goroutines*locksEach; attempt++ {
		taken.Store(0)
		var workers sync.WaitGroup
		for worker := range goroutines {
			workers.Go(func() {
				for lock := range locksEach {
					if _, unlock, err := locker.TryWithContext(ctx, fmt.Sprintf("%s:%d:%d:%d", where, attempt, worker, lock)); err == nil {
						taken.Add(1)
						unlock()
					}
				}
			})
		}
		workers.Wait()
		fmt.Printf("rueidislock, attempt %d through %s: %d of %d free locks\n", attempt, address, taken.Load(), goroutines*locksEach)
	}
	expect("free locks through "+where, goroutines*locksEach, taken.Load())
}

func failOverRueidis(t traffic, sentinels []string) {
	options := rueidis.ClientOption{
		InitAddress: sentinels, SelectDB: database, Password: password, TLSConfig: secure,
		Sentinel: rueidis.SentinelOption{MasterSet: masterName, Password: password, TLSConfig: secure},
	}
	// This dialer has no defaults. Without these values, rueidis waits for ever for a Sentinel that hangs.
	options.Sentinel.Dialer = net.Dialer{Timeout: time.Second, KeepAlive: time.Second}
	master := must(rueidis.NewClient(options))
	options.ReplicaOnly = true
	replica := must(rueidis.NewClient(options))
	do := func(client rueidis.Client, command rueidis.Completed) (string, error) {
		if err := client.Do(ctx, command).Error(); err != nil {
			return "", err
		}
		return port(client.Do(ctx, client.B().Info().Section("server").Build()).ToString())
	}

	t.repeat("write", func(string) (string, error) { return do(master, master.B().Incr().Key(t.name).Build()) })
	t.repeat("read", func(string) (string, error) { return do(replica, replica.B().Exists().Key(t.name).Build()) })
	t.repeat("publish", func(sent string) (string, error) {
		return unknownPort, master.Do(ctx, master.B().Publish().Channel(t.name).Message(sent).Build()).Error()
	})
	t.repeat("subscribe", func(string) (string, error) {
		subscribe := master.B().Subscribe().Channel(t.name).Build()
		return unknownPort, master.Receive(ctx, subscribe, func(message rueidis.PubSubMessage) { t.received(message.Message) })
	})
}
