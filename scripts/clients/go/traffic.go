package main

import (
	"crypto/tls"
	"fmt"
	"os"
	"regexp"
	"time"
)

const (
	masterName = "mymaster"
	database   = 1
	interval   = 100 * time.Millisecond
	// unknownPort is printed where a library does not tell which server answered.
	unknownPort = "0"
)

var (
	password = os.Getenv("PASSWORD")
	// The CA comes from SSL_CERT_FILE.
	secure  = &tls.Config{ServerName: "127.0.0.1"}
	tcpPort = regexp.MustCompile(`tcp_port:(\d+)`)
)

// traffic repeats a client's operations for ever, and prints them as failover-check expects.
type traffic struct {
	// name is the client's name, which is also its key and its channel.
	name string
}

// repeat runs the operation in its own goroutine. It is given the time, and returns the port of the server.
func (t traffic) repeat(kind string, operation func(sent string) (string, error)) {
	go func() {
		for ; ; time.Sleep(interval) {
			sent := now()
			if port, err := operation(sent); err == nil {
				t.print(kind, sent, port)
			} else {
				t.print("error", sent, unknownPort)
				fmt.Fprintf(os.Stderr, "%s: %s: %v\n", t.name, kind, err)
			}
		}
	}()
}

func (t traffic) received(message string) {
	t.print("message", message, unknownPort)
}

func (t traffic) print(kind, sent, port string) {
	fmt.Println("event", t.name, kind, now(), sent, port)
}

func now() string {
	return fmt.Sprintf("%.3f", float64(time.Now().UnixMilli())/1000)
}

// port finds the server's port in its reply to INFO.
func port(info string, err error) (string, error) {
	if err != nil {
		return "", err
	}
	return tcpPort.FindStringSubmatch(info)[1], nil
}
