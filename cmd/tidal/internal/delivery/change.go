package delivery

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"tidal/node/unstable/sleep"
	"tidal/pki"
	"tidal/roll"
	"tidal/roll/generic"
)

const pollInterval = 500 * time.Millisecond

// change implements roll.Change for the files of a folder. The roll takes one node at a time, so
// its methods never run concurrently.
type change struct {
	folder  *folder
	cluster *generic.Cluster
	nodes   map[string]node
	hold    roll.Hold
	// begun has the former state of the nodes whose new files are not confirmed yet.
	begun map[string]*comparison
}

// Attach makes a runner deliver the folder that its plan names. client has the recipe's own files.
func Attach(ctx context.Context, r *roll.Runner, cluster *generic.Cluster, client pki.Files) error {
	f, err := readFolder(r.Plan.Options.Certificates, client)
	if err != nil {
		return err
	}
	c := &change{
		folder:  f,
		cluster: cluster,
		nodes:   map[string]node{},
		hold:    roll.Hold{Roll: r.Roll.ID, Epoch: r.Roll.Epoch, By: r.By},
		begun:   map[string]*comparison{},
	}
	for _, n := range nodesOf(cluster) {
		c.nodes[n.Node] = n
	}
	for _, id := range r.Plan.Rolled() {
		if c.nodes[id].Dir == "" {
			return fmt.Errorf("the recipe no longer says how to install the certificates of node %s", id)
		}
		// Probes and the canary fail on an expired certificate, which must not prevent its renewal.
		if endpoints, _ := f.endpointsOf(ctx, c.nodes[id]); slices.ContainsFunc(endpoints, endpoint.hasExpired) {
			r.Cluster = Unverifiable{cluster}
			r.Canary = nil
		}
	}
	r.Change = c
	r.Before = inOrder(r.Before, c.installBeforeRestart)
	r.After = inOrder(c.confirmAfterRestart, r.After)
	return nil
}

type hook = func(ctx context.Context, node string) error

// inOrder joins hooks, of which any may be nil.
func inOrder(hooks ...hook) hook {
	return func(ctx context.Context, id string) error {
		for _, run := range hooks {
			if run == nil {
				continue
			}
			if err := run(ctx, id); err != nil {
				return err
			}
		}
		return nil
	}
}

// Unverifiable is a cluster whose probes may all fail, because its certificates have expired.
type Unverifiable struct{ *generic.Cluster }

// View returns a view even if no node answers. The checks of a roll then still forbid a restart.
func (u Unverifiable) View(ctx context.Context) (*roll.View, error) {
	view, err := u.Cluster.View(ctx)
	silence, isSilent := errors.AsType[*generic.SilentError](err)
	if !isSilent {
		return view, err
	}
	view = &roll.View{Kind: roll.KindGeneric, Cluster: u.Config.Name, At: time.Now(), Quorum: silence.Nodes}
	for _, n := range u.Config.TLS() {
		view.Nodes = append(view.Nodes, roll.Node{ID: n.Node, Silent: silence.Why})
	}
	return view, nil
}

// ApplyLive implements roll.Change.
func (c *change) ApplyLive(ctx context.Context, id string) (bool, error) {
	state, err := c.folder.compare(ctx, c.nodes[id])
	switch {
	case err != nil:
		return false, err
	case state.silence != nil:
		return false, state.silence
	case state.isCurrent():
		return true, nil
	case state.needsRestart() && !state.hasExpired():
		return false, nil
	}
	before := c.cluster.Probe(ctx, id)
	if err = c.install(ctx, state); err != nil {
		return false, err
	}
	if state.needsRestart() {
		return false, fmt.Errorf("node %s needs a restart, and with an expired certificate the checks cannot show that this is safe", id)
	}
	if err = c.cluster.RunReload(ctx, id); err != nil {
		return false, err
	}
	return true, c.confirm(ctx, state.node, state.wantedLeaves(), before.Ready())
}

func (c *change) install(ctx context.Context, state *comparison) error {
	if err := state.checkAuthority(); err != nil {
		return err
	}
	if err := c.cluster.Holds(ctx, c.hold); err != nil {
		return err
	}
	c.begun[state.Node] = state
	return state.install(ctx, state.want)
}

// installBeforeRestart does not need the node to answer: a killed roll may have left it stopped.
func (c *change) installBeforeRestart(ctx context.Context, id string) error {
	state, err := c.folder.compare(ctx, c.nodes[id])
	if err != nil {
		return err
	}
	return c.install(ctx, state)
}

// confirmAfterRestart holds the node to its own files. The folder may have a newer certificate by
// now, if the roll was interrupted, and the next roll delivers that.
func (c *change) confirmAfterRestart(ctx context.Context, id string) error {
	n := c.nodes[id]
	installed, err := n.readFiles(ctx)
	if err != nil {
		return err
	}
	return c.confirm(ctx, n, installed.leaves, true)
}

// confirm waits until a node serves its new files, and then deletes the former ones.
func (c *change) confirm(ctx context.Context, n node, leaves []*x509.Certificate, mustBeReady bool) error {
	err := n.await(ctx, func() error {
		if wrong := c.checkServes(ctx, n, leaves); wrong != nil || !mustBeReady {
			return wrong
		}
		return n.checkReady(ctx)
	})
	if err != nil {
		return fmt.Errorf("node %s does not work with its new files after %s: %w", n.Node, n.ReloadLimit, err)
	}
	delete(c.begun, n.Node)
	_, err = n.run(ctx, "confirm")
	return err
}

func (c *change) checkServes(ctx context.Context, n node, leaves []*x509.Certificate) error {
	endpoints, err := c.folder.endpointsOf(ctx, n)
	for _, e := range endpoints {
		if wrong := e.checkServes(leaves...); wrong != nil {
			return wrong
		}
	}
	return err
}

func (n node) checkReady(ctx context.Context) error {
	if state := n.cluster.Probe(ctx, n.Node); !state.Ready() {
		return errors.New(state.Silent + strings.Join(state.Wrong, "; "))
	}
	return nil
}

// await repeats a check until it passes, or the node's time for a reload is over.
func (n node) await(ctx context.Context, check func() error) error {
	deadline := time.Now().Add(n.ReloadLimit)
	for {
		err := check()
		if err == nil || time.Now().After(deadline) || !sleep.For(ctx, pollInterval) {
			return err
		}
	}
}

// Undo implements roll.Change.
func (c *change) Undo(ctx context.Context, id string, wasStopped bool) string {
	n := c.nodes[id]
	before := c.begun[id]
	switch {
	case before == nil && !wasStopped, c.cluster.Holds(ctx, c.hold) != nil:
		return ""
	case before != nil && before.hasExpired():
		return "its former certificate has expired, and does not return: restart the node yourself once it has the new files"
	case wasStopped && c.worksWithItsFiles(ctx, n): // The pause has another cause, such as the canary.
		return ""
	}
	if _, err := n.run(ctx, "restore"); err != nil {
		return "its former files could not be put back: " + err.Error()
	}
	if err := c.loadFormerFiles(ctx, n, wasStopped); err != nil {
		return "its former files are back, but it may not use them: " + err.Error()
	}
	return "its former files are back, and it is ready"
}

func (c *change) worksWithItsFiles(ctx context.Context, n node) bool {
	installed, err := n.readFiles(ctx)
	return err == nil && c.checkServes(ctx, n, installed.leaves) == nil && n.checkReady(ctx) == nil
}

// loadFormerFiles restarts a node without the roll's checks only if the roll has stopped it and it
// is not ready, so that the cluster loses nothing. After a mere reload, a node whose probes fail
// may still be serving its open connections.
func (c *change) loadFormerFiles(ctx context.Context, n node, wasStopped bool) error {
	var err error
	state := c.cluster.Probe(ctx, n.Node)
	if wasStopped && !state.Ready() {
		err = c.cluster.Restart(ctx, state, c.hold)
	} else if n.CanReload {
		err = c.cluster.RunReload(ctx, n.Node)
	}
	if err != nil {
		return err
	}
	return n.await(ctx, func() error {
		if wasStopped {
			if stillDrained := c.cluster.Undrain(ctx, n.Node, c.hold); stillDrained != nil {
				return stillDrained
			}
		}
		return n.checkReady(ctx)
	})
}
