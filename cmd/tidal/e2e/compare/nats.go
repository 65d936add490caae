package main

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"strings"

	"github.com/nats-io/nats.go"
)

// natsClient has a connection to each server. It uses plain requests, because the jetstream package retries.
type natsClient []*nats.Conn

const natsConfig = `server_name: %s
listen: %q
tls { %s }
jetstream { store_dir: %q, sync_interval: always, max_file_store: 10GB, max_memory_store: 1GB }
cluster { name: compare, listen: %q, routes: [%s], tls { %s } }
`

// startNATS starts a cluster with JetStream and a sync for each write.
func startNATS(ctx context.Context, t *trial, tables int) (c natsClient, err error) {
	addrs, err := t.freePorts(2 * nodes)
	for i := 0; i < nodes && err == nil; i++ {
		f, path := t.nodeFiles(i), t.path(name(i)+".conf")
		tls := fmt.Sprintf(`cert_file: %q, key_file: %q, ca_file: %q, verify: true, min_version: "1.3"`, f.Cert, f.Key, f.CA)
		routes := "nats://" + strings.Join(addrs[nodes:], ", nats://")
		if err = os.WriteFile(path, fmt.Appendf(nil, natsConfig, name(i), addrs[i], tls, t.path(name(i)), addrs[nodes+i], routes, tls), 0o600); err == nil {
			err = t.serve(i, t.program("nats-server"), "-c", path)
		}
	}
	for i := 0; i < nodes && err == nil; i++ {
		err = t.until(ctx, "server "+name(i), func(context.Context) error {
			conn, failed := nats.Connect("nats://"+addrs[i], nats.NoReconnect(), nats.Secure(t.tls.Clone()))
			if failed == nil {
				c = append(c, conn)
			}
			return failed
		})
	}
	for n := 0; n < tables && err == nil; n++ {
		err = c.createStream(ctx, t, tableName(n))
	}
	if err != nil {
		c.close()
	}
	return c, err
}

// createStream makes a stream with one message for each subject, like a key-value bucket, and waits until each server
// can write to it.
func (c natsClient) createStream(ctx context.Context, t *trial, stream string) error {
	settings := fmt.Appendf(nil, `{"name":"%s","subjects":["%[1]s.>"],"storage":"file","num_replicas":3,"max_msgs_per_subject":1,"discard":"new"}`, stream)
	err := t.until(ctx, "stream "+stream, func(ctx context.Context) error { return c.request(ctx, 0, "$JS.API.STREAM.CREATE."+stream, settings) })
	for i := 0; i < nodes && err == nil; i++ {
		err = t.until(ctx, "a write to stream "+stream, func(ctx context.Context) error { return c.request(ctx, i, stream+".first", nil) })
	}
	return err
}

// request makes one attempt, and fails if the response contains an error.
func (c natsClient) request(ctx context.Context, node int, subject string, data []byte) error {
	m, err := c[node].RequestWithContext(ctx, subject, data)
	if err != nil {
		return err
	}
	var a struct {
		Error *struct {
			Code        int    `json:"code"`
			Description string `json:"description"`
		} `json:"error"`
	}
	if err := json.Unmarshal(m.Data, &a); err != nil {
		return err
	}
	if a.Error != nil {
		return fmt.Errorf("nats %d: %s", a.Error.Code, a.Error.Description)
	}
	return nil
}

func (c natsClient) close() {
	for _, conn := range c {
		conn.Close()
	}
}
