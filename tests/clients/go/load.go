package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"flag"
	"fmt"
	"io"
	"net"
	"os"
	"strings"
	"sync"
	"syscall"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
)

const (
	loadClients     = 5
	loadCallTimeout = 5 * time.Second
)

// load writes at a fixed rate until its standard input ends, and prints a line for each call: the time of its end in
// Unix milliseconds, the client, the key, and the error if there is one. Each value equals its key.
func load(args []string) int {
	flags := flag.NewFlagSet("load", flag.ExitOnError)
	endpoints := flags.String("endpoints", "", "a file with the ready endpoints of a Service, read for each connection")
	prefix := flags.String("prefix", "load/", "of the keys")
	rate := flags.Int("rate", 200, "writes in a second")
	ca := flags.String("cacert", "", "a file with the CA of a store that has TLS")
	passwordFile := flags.String("password-file", "", "a file with root's password, if the store has users")
	flags.Parse(args)

	scheme, user, password := "http", "", ""
	var secure *tls.Config
	if *ca != "" {
		scheme, secure = "https", &tls.Config{RootCAs: x509.NewCertPool()}
		secure.RootCAs.AppendCertsFromPEM(must(os.ReadFile(*ca)))
	}
	if *passwordFile != "" {
		user, password = "root", string(must(os.ReadFile(*passwordFile)))
	}
	var clients []*clientv3.Client
	for number := range loadClients {
		clients = append(clients, must(clientv3.New(clientv3.Config{
			// The dialer ignores this address.
			Endpoints:            []string{scheme + "://127.0.0.1:2379"},
			TLS:                  secure,
			Username:             user,
			Password:             password,
			DialOptions:          []grpc.DialOption{grpc.WithContextDialer(serviceDialer(*endpoints, number))},
			DialKeepAliveTime:    10 * time.Second,
			DialKeepAliveTimeout: 3 * time.Second,
			Logger:               zap.NewNop(),
		})))
	}
	over := make(chan struct{})
	go func() {
		io.Copy(io.Discard, os.Stdin)
		close(over)
	}()
	var calls sync.WaitGroup
	ticks := time.Tick(time.Second / time.Duration(*rate))
	for number := 0; ; number++ {
		select {
		case <-over:
			calls.Wait()
			return 0
		case <-ticks:
		}
		calls.Go(func() {
			ctx, cancel := context.WithTimeout(context.Background(), loadCallTimeout)
			defer cancel()
			key, failure := fmt.Sprintf("%s%08d", *prefix, number), ""
			if _, err := clients[number%loadClients].Put(ctx, key, key); err != nil {
				failure = fmt.Sprintf("%q", err.Error())
			}
			fmt.Println(time.Now().UnixMilli(), number%loadClients, key, failure)
		})
	}
}

// serviceDialer does kube-proxy's work: a new connection goes to a ready endpoint, and is refused if there is none.
// Clients begin at different endpoints, so that each of up to five members has one.
func serviceDialer(file string, next int) func(context.Context, string) (net.Conn, error) {
	var lock sync.Mutex
	return func(ctx context.Context, _ string) (net.Conn, error) {
		endpoints := strings.Fields(string(must(os.ReadFile(file))))
		if len(endpoints) == 0 {
			return nil, syscall.ECONNREFUSED
		}
		lock.Lock()
		endpoint := endpoints[next%len(endpoints)]
		next++
		lock.Unlock()
		return new(net.Dialer).DialContext(ctx, "tcp", endpoint)
	}
}
