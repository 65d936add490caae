package dev

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"math/big"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"time"

	"tidal/node/config"
	"tidal/node/kit/fault"
	"tidal/node/kit/files"
	"tidal/node/kit/plural"
	"tidal/pki"
	"tidal/pki/certrules"
	"tidal/roll/contexts"
)

// fleet is the cluster of `tidal dev` in one folder:
//
//	dev.json            the nodes, their ports and processes
//	dev.lock            locked by the running `tidal dev`
//	certs/              as `tidal certs gen` makes them
//	nodes/ID/tidal.toml, nodes/ID/data/
//	logs/ID.log
type fleet struct {
	dir     string
	state   devState
	lock    *os.File            // nil if the fleet was opened for reading
	running map[string]*process // children of this process
	ended   chan processEnd     // receives one value for each child
}

// devState is the content of dev.json.
type devState struct {
	Version int       `json:"version"`
	Nodes   []devNode `json:"nodes"`
}

type devNode struct {
	ID   string `json:"id"`
	Port int    `json:"port"`
	PID  int    `json:"pid,omitempty"` // of its last process

	isRemoved bool // see markRemovedNodes
}

func (n devNode) address() string { return net.JoinHostPort("127.0.0.1", strconv.Itoa(n.Port)) }
func (n devNode) url() string     { return "https://" + n.address() }

func (f *fleet) configPath(n devNode) string {
	return filepath.Join(f.dir, "nodes", n.ID, "tidal.toml")
}
func (f *fleet) logPath(n devNode) string { return filepath.Join(f.dir, "logs", n.ID+".log") }
func (f *fleet) cert(parts ...string) string {
	return filepath.Join(append([]string{f.dir, "certs"}, parts...)...)
}

// openFleet locks the directory and reads the list of nodes, or creates preset nodes. A
// nonzero want must match the number of nodes.
func openFleet(dir string, want, preset int) (*fleet, error) {
	if err := claimFolder(dir); err != nil {
		return nil, err
	}
	lock, err := lockFolder(dir)
	if err != nil {
		return nil, err
	}
	f, err := readFleet(dir)
	if errors.Is(err, fs.ErrNotExist) {
		f = &fleet{dir: dir, state: devState{Version: 1}}
		f.state.Nodes, err = newNodes(preset)
	}
	if err == nil && want != 0 && want != len(f.state.Nodes) {
		err = fault.WithHint(fault.WithCode(fault.Config, fmt.Errorf("the cluster in %s has %s, and --nodes asks for %d", dir, plural.Count(len(f.state.Nodes), "node"), want)),
			"omit --nodes, or use another directory")
	}
	if err != nil {
		return nil, errors.Join(err, lock.Close())
	}
	f.lock = lock
	f.running = map[string]*process{}
	f.ended = make(chan processEnd, config.MaxMembers)
	return f, nil
}

// claimFolder creates the directory, and refuses one with foreign content.
func claimFolder(dir string) error {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return fault.WithCode(fault.Config, err)
	}
	entries, err := os.ReadDir(dir)
	if err != nil {
		return fault.WithCode(fault.Config, err)
	}
	isOwn := slices.ContainsFunc(entries, func(e fs.DirEntry) bool { return e.Name() == "dev.lock" })
	if len(entries) > 0 && !isOwn {
		return fault.WithHint(fault.WithCode(fault.Refused, fmt.Errorf("%s holds %s, which `tidal dev` did not make", dir, entries[0].Name())),
			"use an empty or new directory")
	}
	return nil
}

// lockFolder excludes a second `tidal dev`. The lock ends with the process.
func lockFolder(dir string) (*os.File, error) {
	lock, err := os.OpenFile(filepath.Join(dir, "dev.lock"), os.O_CREATE|os.O_RDWR, 0o600)
	if err != nil {
		return nil, fault.WithCode(fault.Config, err)
	}
	err = files.TryLock(lock)
	if err == nil {
		return lock, nil
	}
	err = fmt.Errorf("lock %s: %w", dir, errors.Join(err, lock.Close()))
	if errors.Is(err, files.ErrLocked) {
		return nil, fault.WithHint(fault.WithCode(fault.Locked, fmt.Errorf("another `tidal dev` runs in %s", dir)),
			fmt.Sprintf("`tidal dev stop --dir %s` stops its nodes", dir))
	}
	return nil, fault.WithCode(fault.Config, err)
}

// readFleet reads the list of nodes without locking the folder.
func readFleet(dir string) (*fleet, error) {
	path := filepath.Join(dir, "dev.json")
	text, err := files.ReadLimited(path, config.MaxFile)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, fault.WithHint(fault.WithCode(fault.Config, fmt.Errorf("there is no cluster in %s: %w", dir, fs.ErrNotExist)),
			fmt.Sprintf("`tidal dev --dir %s` makes one", dir))
	}
	if err != nil {
		return nil, fault.WithCode(fault.Config, err)
	}
	f := &fleet{dir: dir}
	if err := json.Unmarshal(text, &f.state); err != nil {
		return nil, fault.WithCode(fault.Config, fmt.Errorf("%s: %w", path, err))
	}
	if f.state.Version != 1 || len(f.state.Nodes) == 0 || len(f.state.Nodes) > config.MaxMembers {
		return nil, fault.WithCode(fault.Config, fmt.Errorf("%s: version %d is not supported by this release", path, f.state.Version))
	}
	return f, nil
}

// markRemovedNodes marks the nodes whose keys are revoked, as they are after `tidal node remove`. Such a node cannot start
// again. It stays in the list, because the founders of a cluster never change.
func (f *fleet) markRemovedNodes() {
	certificates, err := pki.Survey(f.cert(), time.Now())
	if err != nil {
		return // A new cluster has no certificates yet, and prepare reports damaged ones.
	}

	for i, n := range f.state.Nodes {
		f.state.Nodes[i].isRemoved = slices.ContainsFunc(certificates, func(c pki.Entry) bool {
			return c.Path == pki.NodeFiles(f.cert(), n.ID).Cert && c.State == pki.StateRevoked
		})
	}
}

// members returns the nodes that are not removed.
func (f *fleet) members() []devNode {
	return slices.DeleteFunc(slices.Clone(f.state.Nodes), func(n devNode) bool { return n.isRemoved })
}

func (f *fleet) save() error {
	text, err := json.MarshalIndent(f.state, "", "  ")
	if err != nil {
		return err
	}
	return fault.WithCode(fault.Config, files.Replace(filepath.Join(f.dir, "dev.json"), append(text, '\n'), files.Private))
}

func (f *fleet) close() error { return files.Unlock(f.lock) }

// newNodes assigns a free port to each node. The ports lie below the ephemeral range, so they
// are likely to be free at the next start too.
func newNodes(n int) ([]devNode, error) {
	const lowest, span = 20000, 10000
	draw, err := rand.Int(rand.Reader, big.NewInt(span))
	if err != nil {
		return nil, err
	}
	nodes := make([]devNode, 0, n)
	for i := 0; i < span && len(nodes) < n; i++ {
		node := devNode{ID: string(rune('a' + len(nodes))), Port: lowest + (int(draw.Int64())+i)%span}
		if portFree(node.address()) {
			nodes = append(nodes, node)
		}
	}
	if len(nodes) < n {
		return nil, fmt.Errorf("there are no %d free ports between %d and %d", n, lowest, lowest+span)
	}
	return nodes, nil
}

func portFree(address string) bool {
	l, err := net.Listen("tcp", address) //nolint:noctx // it does not block
	if err != nil {
		return false
	}
	return l.Close() == nil
}

// prepare creates missing certificates and rewrites the configurations.
func (f *fleet) prepare(ctx context.Context) error {
	plan := pki.Plan{Cluster: contextName}
	for _, n := range f.members() {
		plan.Nodes = append(plan.Nodes, pki.Node{ID: n.ID})
	}
	if _, err := pki.Gen(ctx, f.cert(), plan, time.Now()); err != nil {
		return fmt.Errorf("make certificates: %w", err)
	}
	if err := os.MkdirAll(filepath.Join(f.dir, "logs"), 0o700); err != nil {
		return fault.WithCode(fault.Config, err)
	}

	founders := map[string]string{}
	for _, n := range f.state.Nodes {
		founders[n.ID] = n.url()
	}
	for _, n := range f.members() {
		own := pki.NodeFiles(f.cert(), n.ID)
		text := "# Written by `tidal dev` at each start.\n" + config.NodeFileText(&config.Config{
			Node:    config.Node{ID: n.ID, Data: filepath.Join(f.dir, "nodes", n.ID, "data"), Listen: n.address(), Advertise: n.url()},
			Disk:    config.Disk{Ballast: "16MiB", Reserve: "64MiB"}, // the defaults are a share of the disk, too much for a trial
			Cluster: config.Cluster{Name: contextName, Members: founders},
			TLS:     config.TLS{CA: own.CA, Cert: own.Cert, Key: own.Key},
		})
		if err := files.Replace(f.configPath(n), []byte(text), files.Private); err != nil {
			return fault.WithCode(fault.Config, fmt.Errorf("write the configuration of node %s: %w", n.ID, err))
		}
	}
	return f.save()
}

// context returns the operator's context for the cluster.
func (f *fleet) context() contexts.ClusterContext {
	c := contexts.ClusterContext{
		CA:   f.cert(certrules.BundleFile),
		Cert: f.cert("clients", "admin", certrules.CertFile),
		Key:  f.cert("clients", "admin", certrules.KeyFile),
	}
	for _, n := range f.members() {
		c.Endpoints = append(c.Endpoints, n.url())
	}
	return c
}
