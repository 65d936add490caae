package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"

	"tidal/cmd/tidal/e2e/harness"
	"tidal/node/api"
	"tidal/node/client"
	"tidal/node/kit/sleep"
)

// tidalCluster is tidal, or its last release, with default settings.
type tidalCluster struct {
	*trial

	web    *http.Client
	native *client.Client // over streams
}

var errOverloaded = errors.New("overloaded")

// tidalBinary returns the program of a trial whose store is tidal or its last release.
func (t *trial) tidalBinary() string {
	if t.store == release {
		return t.program("tidal-" + release)
	}
	return t.tidal
}

// startTidal founds a cluster.
func startTidal(ctx context.Context, t *trial, founders int) (c *tidalCluster, err error) {
	c = &tidalCluster{trial: t}
	if t.addrs, err = t.freePorts(founders); err != nil {
		return nil, err
	}
	c.web = &http.Client{Transport: &http.Transport{TLSClientConfig: t.tls.Clone(), MaxIdleConnsPerHost: 1024}}
	if c.native, err = client.New(client.Options{Endpoints: t.urls(), TLS: t.tls.Clone(), Once: true, Streams: true}); err != nil {
		return nil, err
	}
	var members []string
	for i, url := range t.urls() {
		members = append(members, name(i)+"="+url)
	}
	for i := 0; i < founders && err == nil; i++ {
		err = c.startNode(i, members)
	}
	for i := 0; i < founders && err == nil; i++ {
		err = c.awaitReady(ctx, i)
	}
	return c, err
}

func (c *tidalCluster) close() {
	c.native.Close()
	c.web.CloseIdleConnections()
}

func (c *tidalCluster) startNode(i int, members []string) error {
	node := harness.Node{ID: name(i), Data: c.path(name(i)), Cluster: "compare", URL: "https://" + c.addrs[i], TLS: c.nodeFiles(i)}
	return c.serve(i, c.tidalBinary(), append(node.Args(), "--cluster-members", strings.Join(members, ","))...)
}

func (c *tidalCluster) awaitReady(ctx context.Context, node int) error {
	return c.until(ctx, "node "+name(node), func(ctx context.Context) error { return c.call(ctx, node, http.MethodGet, "/health", nil) })
}

// command runs a command of tidal as the cluster's admin.
func (c *tidalCluster) command(ctx context.Context, args ...string) error {
	args = append(args, c.clientFiles().Flags()...)
	for _, url := range c.urls() {
		args = append(args, "--endpoint", url)
	}
	_, err := harness.Output(ctx, c.tidalBinary(), args...)
	return err
}

func tableName(n int) string { return fmt.Sprintf("t%d", n) }

func tableNames(tables int) (all []string) {
	for n := range tables {
		all = append(all, tableName(n))
	}
	return all
}

func rowsPath(table string) string { return "/v1/tables/" + table + "/rows" }

// createTables makes tables without history.
func (c *tidalCluster) createTables(ctx context.Context, tables int) error {
	_, err := load{clients: clients, do: func(ctx context.Context, n int) error {
		path := "/v1/tables/" + tableName(n)
		err := c.call(ctx, n%nodes, http.MethodPut, path, []byte(`{"replicas":3,"no_history":true}`))
		if err != nil && strings.Contains(err.Error(), "unknown field") { // The last release needs no field for that.
			return c.call(ctx, n%nodes, http.MethodPut, path, []byte(`{"replicas":3}`))
		}
		return err
	}}.count(ctx, tables)
	return err
}

// call makes one attempt over HTTP/1.1.
func (c *tidalCluster) call(ctx context.Context, node int, method, path string, body []byte) error {
	req, err := http.NewRequestWithContext(ctx, method, "https://"+c.addrs[node]+path, bytes.NewReader(body))
	if err != nil {
		return err
	}
	req.GetBody = nil // net/http must not send it again
	_, err = exchange(c.web, req)
	return err
}

// exchange returns the body of a successful response.
func exchange(web *http.Client, req *http.Request) ([]byte, error) {
	res, err := web.Do(req)
	if err != nil {
		return nil, err
	}
	defer func() { _ = res.Body.Close() }()
	body, err := io.ReadAll(res.Body)
	if err == nil && res.StatusCode/100 != 2 {
		err = fmt.Errorf("%s: %s", res.Status, bytes.TrimSpace(body))
	}
	if res.StatusCode == http.StatusTooManyRequests {
		err = fmt.Errorf("%w: %w", errOverloaded, err)
	}
	return body, err
}

// fill writes so many rows with random values into each table, in ascending order and batches of 3 MB or 1,000 rows. It
// repeats a batch after 429, and returns the MB a second.
func (c *tidalCluster) fill(ctx context.Context, tables []string, rows, size int) (float64, error) {
	each := min(3e6/size, 1000)
	m, err := load{clients: 8, do: func(_ context.Context, n int) error {
		var body []byte
		for row := n / len(tables) * each; row < min((n/len(tables)+1)*each, rows); row++ {
			body = api.AppendChange(body, &api.Change{Key: rowKey(row), Value: randomValue(size)})
		}
		for {
			err := c.call(ctx, n%len(c.addrs), http.MethodPost, rowsPath(tables[n%len(tables)]), body)
			if !errors.Is(err, errOverloaded) || !sleep.For(ctx, 100*time.Millisecond) {
				return err
			}
		}
	}}.count(ctx, (rows+each-1)/each*len(tables))
	if err != nil {
		return 0, fmt.Errorf("write the rows: %w", err)
	}
	return float64(len(tables)*rows*size) / 1e6 / m.length.Seconds(), nil
}
