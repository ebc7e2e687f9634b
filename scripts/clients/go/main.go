// Runs the programs of Go's libraries against the ports in the variable PORTS.
//
// "check NAME..." is for libraries-check, and "failover NAME..." for failover-check.
package main

import (
	"context"
	"fmt"
	"os"
	"reflect"
	"strings"
	"time"
)

// A program is what is done with one library.
type program struct {
	// check asserts what applications rely on, with two clients that use these addresses of one cluster.
	check func(address, otherAddress string)
	// failOver connects with Sentinel settings, and starts the traffic.
	failOver func(t traffic, sentinels []string)
}

var programs = map[string]program{
	"go-redis": {checkGoRedis, failOverGoRedis},
	"rueidis":  {checkRueidis, failOverRueidis},
	"asynq":    {checkAsynq, failOverAsynq},
}

// patience is how long to wait for something that must happen. It is generous, for busy machines.
const patience = 30 * time.Second

var ctx = context.Background()

func main() {
	var addresses []string
	for _, port := range strings.Fields(os.Getenv("PORTS")) {
		addresses = append(addresses, "127.0.0.1:"+port)
	}
	if os.Args[1] == "failover" {
		for _, name := range os.Args[2:] {
			programs[name].failOver(traffic{name}, addresses)
		}
		select {}
	}
	for _, name := range os.Args[2:] {
		programs[name].check(addresses[0], addresses[len(addresses)-1])
	}
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

func expect[T any](what string, expected, actual T) {
	if !reflect.DeepEqual(expected, actual) {
		panic(fmt.Sprintf("%s: expected %v, got %v", what, expected, actual))
	}
}

func eventually[T comparable](what string, expected T, actual func() T) {
	deadline := time.Now().Add(patience)
	for actual() != expected && time.Now().Before(deadline) {
		time.Sleep(10 * time.Millisecond)
	}
	expect(what, expected, actual())
}

func next[T any](what string, channel <-chan T) T {
	select {
	case value := <-channel:
		return value
	case <-time.After(patience):
		panic(what + ": nothing came")
	}
}
