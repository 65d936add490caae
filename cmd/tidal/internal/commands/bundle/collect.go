package bundle

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"tidal/node/api"
	"tidal/node/client"
	"tidal/node/kit/progress"
)

const (
	// probeTime is the time in which a node must answer its first request. A frozen node accepts connections.
	probeTime      = 5 * time.Second
	profileSeconds = 10
)

// file is one file of the archive.
type file struct {
	name    string
	content []byte
}

// source is a route whose answer goes into a file.
type source struct {
	name, path string
	clean      func([]byte) ([]byte, error) // removes what must not leave the cluster; may be nil
}

// nodeSources returns what each node contributes. The profile of the CPU comes last, because it takes long.
func nodeSources() []source {
	return []source{
		{name: "status.json", path: "/cluster/status/local"},
		{name: "cluster.json", path: "/cluster/status?limit=0"},
		{name: "metrics.txt", path: "/metrics"},
		{name: "config.toml", path: "/v1/node/config"},
		{name: "events.ndjson", path: "/cluster/events?follow=false"},
		{name: "clients.json", path: "/v1/node/traffic", clean: withoutKeys},
		{name: "log.txt", path: "/v1/node/log"},
		{name: "goroutine.pprof", path: "/v1/node/profile?kind=goroutine"},
		{name: "heap.pprof", path: "/v1/node/profile?kind=heap"},
		{name: "cpu.pprof", path: fmt.Sprint("/v1/node/profile?kind=cpu&seconds=", profileSeconds)},
	}
}

// collectNode returns the files that a node gives, and an error that names the others.
func collectNode(ctx context.Context, cl *client.Client, node, address string) (files []file, _ error) {
	probe, cancel := progress.WithTimeout(ctx, probeTime)
	defer cancel()
	if _, err := cl.Brief(probe, address); errors.Is(err, client.ErrUnreachable) {
		return nil, err
	}
	var missing []error
	for _, s := range nodeSources() {
		content, err := cl.Fetch(ctx, address, s.path)
		if err == nil && s.clean != nil {
			content, err = s.clean(content)
		}
		if err != nil {
			missing = append(missing, fmt.Errorf("%s: %w", s.name, err))
			continue
		}
		files = append(files, file{"nodes/" + node + "/" + s.name, content})
	}
	return files, errors.Join(missing...)
}

// withoutKeys removes the keys of rows from a node's traffic.
func withoutKeys(content []byte) ([]byte, error) {
	var t api.Traffic
	if err := json.Unmarshal(content, &t); err != nil {
		return nil, err
	}
	for i := range t.Slow {
		t.Slow[i].Key = ""
	}
	return json.MarshalIndent(t, "", "  ")
}
