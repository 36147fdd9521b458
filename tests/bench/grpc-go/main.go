// Command grpc-go makes the load of a large Kubernetes cluster with the gRPC library that Kubernetes uses.
//
// It has the operations large and large-list of metastore-load, with the same rates and the same report, and requires
// the objects of large-fill. Unlike metastore-load it is a single API server, and it decodes every response.
//
// The operation resume makes many clients resume a watch at the same time, and writes its own values:
//
//	grpc-go resume --endpoint 127.0.0.1:2379 --clients 300 --values 2000 --value-bytes 10000 --delay 1ms
package main

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"os"
	"strings"
	"time"

	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
)

type options struct {
	endpoints []string
	pids      []string
	nodes     int
	measured  time.Duration
	interval  time.Duration
	transport credentials.TransportCredentials
}

type report = map[string]any

func main() {
	outcome, err := operate(os.Args[1:])
	if err == nil {
		err = json.NewEncoder(os.Stdout).Encode(outcome)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "grpc-go:", err)
		os.Exit(1)
	}
}

func operate(arguments []string) (report, error) {
	if len(arguments) == 0 {
		return nil, errors.New("usage: grpc-go large|large-list|resume [--name value]...")
	}
	flags := flag.NewFlagSet(arguments[0], flag.ExitOnError)
	endpoint := flags.String("endpoint", "127.0.0.1:2379", "the server")
	endpoints := flags.String("endpoints", "", "all members, by commas; the kinds of objects take turns")
	pid := flags.String("pid", "", "the server to measure")
	otherPids := flags.String("other-pids", "", "further members to measure, by commas")
	nodes := flags.Int("nodes", 1000, "the size of the cluster")
	measured := flags.Float64("seconds", 4, "the duration of the load")
	interval := flags.Float64("interval", 60, "seconds between compactions, and between lists")
	deadline := flags.Float64("deadline", 120, "seconds for all")
	caFile := flags.String("cacert", "", "the certificate of the servers' CA; it turns TLS on")
	resuming := crowdFlags(flags)
	if err := flags.Parse(arguments[1:]); err != nil {
		return nil, err
	}
	transport, err := transportFor(*caFile)
	if err != nil {
		return nil, err
	}
	o := options{byCommas(*endpoints), byCommas(*pid + "," + *otherPids), *nodes, seconds(*measured), seconds(*interval), transport}
	if len(o.endpoints) == 0 {
		o.endpoints = []string{*endpoint}
	}
	ctx, cancel := context.WithTimeout(context.Background(), seconds(*deadline))
	defer cancel()
	switch arguments[0] {
	case "large":
		return runLoad(ctx, o)
	case "large-list":
		return listAlone(ctx, o)
	case "resume":
		return resuming.resume(ctx, o)
	}
	return nil, fmt.Errorf("unknown operation %q", arguments[0])
}

func transportFor(caFile string) (credentials.TransportCredentials, error) {
	if caFile == "" {
		return insecure.NewCredentials(), nil
	}
	return credentials.NewClientTLSFromFile(caFile, "")
}

func byCommas(text string) []string {
	return strings.FieldsFunc(text, func(r rune) bool { return r == ',' })
}

func seconds(count float64) time.Duration {
	return time.Duration(count * float64(time.Second))
}
