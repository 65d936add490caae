package inquiry

import (
	"archive/tar"
	"compress/gzip"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"tidal/node/api"
	"tidal/node/client"
	"tidal/node/kit/escape"
	"tidal/node/kit/phrase"
	"tidal/node/kit/plural"
	"tidal/node/kit/progress"
)

const (
	// probeTime is the time in which a node must answer its first request. A frozen node accepts connections.
	probeTime      = 5 * time.Second
	profileSeconds = 10
)

// BundleFile is one file of the archive.
type BundleFile struct {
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
func collectNode(ctx context.Context, cl *client.Client, node, address string) (files []BundleFile, _ error) {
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
		files = append(files, BundleFile{"nodes/" + node + "/" + s.name, content})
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

// collectTime is the time for the whole cluster, whatever its nodes do.
const collectTime = 25 * time.Second

// folder holds all files of the archive.
const folder = "tidal-bundle/"

// CollectBundle returns the files of the bundle, and a line for each thing that it lacks.
func CollectBundle(ctx context.Context, cl *client.Client, version string, notes phrase.Notes) (contents []BundleFile, missing []string, _ error) {
	end := time.Now().Add(collectTime)
	overview, err := cl.Overview(ctx, AllTables())
	if err != nil {
		return nil, nil, fmt.Errorf("ask for the status: %w", err)
	}
	status, err := json.MarshalIndent(overview.Status, "", "  ")
	if err != nil {
		return nil, nil, err
	}
	members := overview.Status.Members
	if len(members) == 0 { // the node is in no cluster yet
		members = []api.Member{{Node: overview.Status.Node, Address: cl.Endpoints()[0]}}
	}
	notes.Notef("profiling %s for %d s", plural.Count(len(members), "node"), profileSeconds)
	answers := AskEach(ctx, members, time.Until(end), func(ctx context.Context, node, address string) ([]BundleFile, error) {
		return collectNode(ctx, cl, node, address)
	})
	for _, answer := range answers {
		if api.CodeOf(answer.Err) == api.CodeForbidden {
			return nil, nil, api.AsError(answer.Err)
		}
		contents = append(contents, answer.Value...)
		if answer.Err == nil {
			continue
		}
		for line := range strings.SplitSeq(answer.Err.Error(), "\n") {
			missing = append(missing, "node "+answer.Node+": "+line)
		}
	}
	head := []BundleFile{{"README.txt", readme(overview, version, missing)}, {"status.json", status}}
	return append(head, contents...), missing, ctx.Err()
}

func readme(o *api.Overview, version string, missing []string) []byte {
	var text strings.Builder
	fmt.Fprintf(&text, "Bundle of cluster %s, made by tidal %s at %s.\n\n", o.Status.Cluster, version, phrase.TimeText(o.At))
	text.WriteString("It names nodes, tables, clients, addresses, certificates and the paths of files.\n" +
		"It has no keys or values of rows, no tokens and no private keys. `go tool pprof FILE` opens a profile.\n")
	section := func(heading string, lines []string) {
		if len(lines) > 0 {
			fmt.Fprintf(&text, "\n%s:\n- %s\n", heading, strings.Join(lines, "\n- "))
		}
	}

	// A bundle is meant for strangers, and the reason for a pause may quote an operator's command with its secrets.
	if o.Roll != nil {
		o.Roll.Why = "the bundle leaves the reason out"
	}

	var problems []string
	for _, f := range o.Findings() {
		problems = append(problems, f.Text)
	}
	section("Problems", problems)
	section("Missing from this bundle", missing)
	return []byte(escape.Lines(text.String()))
}

// WriteBundle writes the files as a .tar.gz.
func WriteBundle(out io.Writer, contents []BundleFile) error {
	compressed := gzip.NewWriter(out)
	archive := tar.NewWriter(compressed)
	now := time.Now()
	for _, f := range contents {
		err := archive.WriteHeader(&tar.Header{Name: folder + f.name, Mode: 0o600, Size: int64(len(f.content)), ModTime: now})
		if err == nil {
			_, err = archive.Write(f.content)
		}
		if err != nil {
			return fmt.Errorf("write the bundle: %w", err)
		}
	}
	if err := errors.Join(archive.Close(), compressed.Close()); err != nil {
		return fmt.Errorf("write the bundle: %w", err)
	}
	return nil
}
