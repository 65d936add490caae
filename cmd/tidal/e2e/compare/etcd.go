package main

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"

	"tidal/cmd/tidal/e2e/harness/foreign/serverconfig"
)

// etcdTable is the table that tidal serves over etcd's API.
const etcdTable = "etcd"

// etcdClient has a connection to each node. It speaks gRPC itself, because etcd's client package retries.
type etcdClient []*grpc.ClientConn

// startEtcdAPI starts a cluster of etcd, or of tidal with a history table, and waits until each node serves reads.
func startEtcdAPI(ctx context.Context, t *trial) (etcdClient, error) {
	start := startEtcd
	if t.store != etcd {
		start = startHistoryTable
	}
	if err := start(ctx, t); err != nil {
		return nil, err
	}
	c, err := dialEtcd(ctx, t)
	if err != nil || t.store != etcd {
		return c, err
	}
	// Checked before the load, so that a handicapped etcd records no figure.
	if _, err = t.etcdWarnings(); err != nil {
		c.close()
		return nil, err
	}
	return c, nil
}

func startHistoryTable(ctx context.Context, t *trial) error {
	c, err := startTidal(ctx, t, nodes)
	if err != nil {
		return err
	}
	defer c.close()
	return c.command(ctx, "tables", "create", etcdTable, "--history", "1h")
}

func startEtcd(_ context.Context, t *trial) error {
	addrs, err := t.freePorts(3 * nodes)
	if err != nil {
		return err
	}
	t.addrs = addrs[:nodes]
	t.webAddrs = addrs[2*nodes:]
	flags := []string{"--tls-min-version", "TLS1.3", "--log-level", "warn"}
	if t.scenario == serialScenario {
		flags = append(flags, "--enable-pprof") // which also samples mutexes, and so costs time
	}
	var members []string
	for i := range nodes {
		members = append(members, name(i)+"=https://"+addrs[nodes+i])
	}
	for i := 0; i < nodes && err == nil; i++ {
		member := serverconfig.Etcd{
			Name: name(i), Data: t.path(name(i)), Members: members, TLS: t.nodeFiles(i),
			ClientURL: "https://" + addrs[i], PeerURL: "https://" + addrs[nodes+i], HTTPURL: "https://" + t.webAddrs[i],
		}
		err = t.serve(i, t.program("etcd"), append(member.Args(), flags...)...)
	}
	return err
}

// singlePort is in etcd's warning that it serves gRPC and HTTP on one port, which slows it down.
const singlePort = "single port"

// etcdWarnings counts the messages in the members' logs, which have only warnings and errors. It fails if etcd does not
// run at its best.
func (t *trial) etcdWarnings() (map[string]int, error) {
	counts := map[string]int{}
	for i := range nodes {
		log, err := os.ReadFile(t.path(name(i) + ".log"))
		if err != nil {
			return nil, err
		}
		for line := range bytes.Lines(log) {
			var entry struct{ Msg string }
			if err = json.Unmarshal(line, &entry); err != nil {
				entry.Msg = string(bytes.TrimSpace(line))
			}
			if strings.Contains(entry.Msg, singlePort) {
				return nil, fmt.Errorf("etcd does not run at its best: %s", entry.Msg)
			}
			counts[entry.Msg]++
		}
	}
	return counts, nil
}

func (t *trial) reportEtcdWarnings() error {
	counts, err := t.etcdWarnings()
	for _, message := range slices.Sorted(maps.Keys(counts)) {
		fmt.Fprintf(os.Stderr, "%s: etcd warned %d times: %s\n", t.scenario, counts[message], message)
	}
	return err
}

func dialEtcd(ctx context.Context, t *trial) (c etcdClient, err error) {
	for i, addr := range t.addrs {
		conn, err := grpc.NewClient(addr, grpc.WithTransportCredentials(credentials.NewTLS(t.tls.Clone())), grpc.WithDisableRetry())
		if err == nil {
			c = append(c, conn)
			err = t.until(ctx, "a read through "+name(i), func(ctx context.Context) error {
				_, failed := c.kv(i).Range(ctx, &pb.RangeRequest{Key: []byte("ready")}, grpc.WaitForReady(true))
				return failed
			})
		}
		if err != nil {
			c.close()
			return nil, err
		}
	}
	return c, nil
}

// kv and leases return the client for the nth request. The nodes take turns.
func (c etcdClient) kv(n int) pb.KVClient        { return pb.NewKVClient(c[n%len(c)]) }
func (c etcdClient) leases(n int) pb.LeaseClient { return pb.NewLeaseClient(c[n%len(c)]) }

func (c etcdClient) close() {
	for _, conn := range c {
		_ = conn.Close() // fails only if it is closed already
	}
}
