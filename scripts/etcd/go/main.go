// Checks of etcd's v3 API, against servers that scripts/etcd/check has started. Each needs a new cluster.
//
//	etcd-check compare|apiserver|validator|bursts|floods|connections|bench|costs FLAGS
package main

import (
	"flag"
	"fmt"
	"os"
	"strings"
	"time"
)

var (
	endpointList  = flag.String("endpoints", "", "host:port of each node under test, with commas")
	referenceList = flag.String("reference", "", "host:port of each node of a real etcd, with commas")
	seed          = flag.Uint64("seed", uint64(time.Now().UnixNano()), "of the random choices")
	duration      = flag.Duration("duration", 30*time.Second, "of a load")
)

var checks = map[string]func(){
	"compare": compare, "apiserver": apiserver, "validator": validator, "bursts": bursts,
	"floods": floods, "neighbor": neighbor, "connections": connections, "bench": bench, "costs": costs,
}

func main() {
	if len(os.Args) < 2 || checks[os.Args[1]] == nil {
		fail("usage: etcd-check compare|apiserver|validator|bursts|floods|connections|bench|costs FLAGS")
	}
	must(flag.CommandLine.Parse(os.Args[2:]))
	checks[os.Args[1]]()
}

func endpoints() []string { return strings.Split(*endpointList, ",") }

func fail(format string, args ...any) {
	fmt.Fprintf(os.Stderr, format+"\n", args...)
	os.Exit(1)
}

func want(holds bool, format string, args ...any) {
	if !holds {
		fail(format, args...)
	}
}

func must(err error) {
	if err != nil {
		panic(err)
	}
}

func get[T any](value T, err error) T {
	must(err)
	return value
}

// eventually reports whether the condition came to hold within the limit.
func eventually(limit time.Duration, holds func() bool) bool {
	for end, pause := time.Now().Add(limit), time.Millisecond; !holds(); pause = min(2*pause, 50*time.Millisecond) {
		if time.Now().After(end) {
			return false
		}
		time.Sleep(pause)
	}
	return true
}
