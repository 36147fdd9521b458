package main

import (
	"context"
	"flag"
	"fmt"
	"math/rand/v2"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
)

const (
	contenders   = 3
	contenderTTL = 3
	// One turn in this many leaves its lease to expire, with the lock held.
	abandonOneIn = 40
)

// contend takes one lock again and again with the package concurrency, until the program is killed.
// tests/e2e/locks/fight.rs judges the history that this leaves in the store.
func contend(args []string) int {
	flags := flag.NewFlagSet("contend", flag.ExitOnError)
	endpoints := flags.String("endpoints", "", "client URLs, with commas between them")
	name := flags.String("name", "", "the name of the lock")
	fenced := flags.String("fenced", "", "the key to which each holder writes its own key")
	flags.Parse(args)

	client := must(connect(strings.Split(*endpoints, ",")...))
	for range contenders {
		go func() {
			for {
				if err := takeTurn(client, *name, *fenced); err != nil {
					time.Sleep(20 * time.Millisecond)
				}
			}
		}()
	}
	select {}
}

func takeTurn(client *clientv3.Client, name, fenced string) error {
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	session, err := concurrency.NewSession(client, concurrency.WithTTL(contenderTTL), concurrency.WithContext(ctx))
	if err != nil {
		return err
	}
	mutex := concurrency.NewMutex(session, name)
	if err := mutex.Lock(ctx); err != nil {
		return err
	}
	written, err := client.Txn(ctx).If(mutex.IsOwner()).Then(clientv3.OpPut(fenced, mutex.Key())).Commit()
	if err != nil {
		return err
	}
	if written.Succeeded {
		fmt.Println("held")
	}
	if rand.N(abandonOneIn) == 0 {
		session.Orphan()
		return nil
	}
	return session.Close()
}
