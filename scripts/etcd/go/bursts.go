package main

import (
	"context"
	"fmt"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

const burstLength = 100_000

// bursts sends many short messages on a stream without waiting for responses, as clients with many watches or leases do.
func bursts() {
	ctx, client := context.Background(), connect(endpoints()[0])

	began, watch := time.Now(), get(pb.NewWatchClient(client.ActiveConnection()).Watch(ctx))
	go func() {
		for number := range burstLength {
			create := &pb.WatchCreateRequest{Key: fmt.Append(nil, number, "/"), RangeEnd: fmt.Append(nil, number, "0")}
			must(watch.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: create}}))
		}
	}()
	for number := range int64(burstLength) {
		response := get(watch.Recv())
		want(response.Created && response.WatchId == number, "watch %d gets %v", number, response)
	}
	get(client.Put(ctx, "777/key", ""))
	response := get(watch.Recv())
	want(response.WatchId == 777 && len(response.Events) == 1, "a put for watch 777 gives %v", response)
	fmt.Printf("%d watches in %.1f s\n", burstLength, time.Since(began).Seconds())

	// Every other renewal is of an unknown lease, which shows the order of the responses.
	ids := [2]int64{int64(get(client.Grant(ctx, 600)).ID), 1}
	began = time.Now()
	renewals := get(pb.NewLeaseClient(client.ActiveConnection()).LeaseKeepAlive(ctx))
	go func() {
		for number := range burstLength {
			must(renewals.Send(&pb.LeaseKeepAliveRequest{ID: ids[number%2]}))
		}
	}()
	for number := range burstLength {
		response := get(renewals.Recv())
		want(response.ID == ids[number%2] && (response.TTL == 600) == (number%2 == 0), "renewal %d gets %v", number, response)
	}
	fmt.Printf("%d renewals in %.1f s\n", burstLength, time.Since(began).Seconds())
}
