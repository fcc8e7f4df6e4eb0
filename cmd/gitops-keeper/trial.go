package main

import (
	"context"
	"fmt"
	"io"
	"net"
	"strings"
	"time"
)

const (
	trialGreeting = "gitopsd\n"
	trialTimeout  = 20 * time.Second
)

// trial is the program in the containers of `gitopsd check`. It serves on ":PORT", and connects to "HOST:PORT".
func trial(ctx context.Context, address string) error {
	if strings.HasPrefix(address, ":") {
		return greet(ctx, address)
	}
	// Names and ports may follow the start of a task by a moment.
	for end := time.Now().Add(trialTimeout); ; {
		err := hearGreeting(ctx, address)
		if err == nil || time.Now().After(end) {
			return err
		}
		select {
		case <-ctx.Done():
			return err
		case <-time.After(100 * time.Millisecond):
		}
	}
}

func greet(ctx context.Context, address string) error {
	listener, err := new(net.ListenConfig).Listen(ctx, "tcp", address)
	if err != nil {
		return err
	}
	context.AfterFunc(ctx, func() { listener.Close() })
	for {
		conn, err := listener.Accept()
		if err != nil {
			return err
		}
		_, _ = io.WriteString(conn, trialGreeting) // the client reports a failure
		conn.Close()
	}
}

func hearGreeting(ctx context.Context, address string) error {
	const timeout = 3 * time.Second
	conn, err := (&net.Dialer{Timeout: timeout}).DialContext(ctx, "tcp4", address)
	if err != nil {
		return err
	}
	defer conn.Close()
	_ = conn.SetDeadline(time.Now().Add(timeout))
	got := make([]byte, len(trialGreeting))
	if _, err = io.ReadFull(conn, got); err == nil && string(got) != trialGreeting {
		err = fmt.Errorf("another program answers at %s", address)
	}
	return err
}
