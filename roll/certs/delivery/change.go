package delivery

import (
	"cmp"
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"io/fs"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"tidal/node/kit/files"
	"tidal/node/kit/sleep"
	"tidal/pki/certchain"
	"tidal/roll"
	"tidal/roll/contexts"
	"tidal/roll/profile/systems"
	"tidal/roll/recipe"
)

const pollInterval = 500 * time.Millisecond

// change implements roll.Change for the files of a folder. The roll takes one node at a time, so
// its methods never run concurrently.
type change struct {
	// hasExpired is set if a certificate had expired when the run began.
	hasExpired bool

	folder  *folder
	cluster *recipe.Cluster
	holders map[string][]holder // It has those of each node.
	hold    roll.Hold
	// begun has the former state of each node's holders whose new files are not confirmed yet.
	begun map[string][]*comparison
	// admitted has the peers and clients that each of those nodes admitted then.
	admitted map[string][]admission

	// These are looked up when the first node needs them.
	listeners []listener
	witnesses []witness
}

// expectation says what a node must do before its new files are confirmed.
type expectation struct {
	node        string
	holders     []holder
	leaves      map[string][]*x509.Certificate // Each address of the holder with that ID must serve one of these.
	mustBeReady bool
	// memberPorts must go on making handshakes. One stops if it shares the replaced key, and not the certificate.
	memberPorts []memberPort
}

// ApplyLive implements roll.Change.
func (c *change) ApplyLive(ctx context.Context, id string) (bool, error) {
	outdated, err := c.outdatedHolders(ctx, id)
	if err != nil || len(outdated) == 0 {
		return err == nil, err
	}

	// A node that needs a restart is left to the roll, which checks and drains it first. With an expired certificate
	// those checks prove nothing, so such a node only gets its files here, and the roll pauses.
	needsRestart := slices.ContainsFunc(outdated, (*comparison).needsRestart)
	if needsRestart && !slices.ContainsFunc(outdated, (*comparison).hasExpired) {
		return false, nil
	}

	// The expectation is taken before any file changes, because it records what works now.
	expected := c.expectAfterReload(ctx, id, outdated)
	if err = c.install(ctx, id, outdated); err != nil {
		return false, err
	}
	if needsRestart {
		return false, fmt.Errorf("node %s needs a restart, and with an expired certificate the checks cannot show that this is safe", id)
	}

	for _, state := range outdated {
		if err = state.reload(ctx); err != nil {
			return false, err
		}
	}
	if err = c.confirm(ctx, expected); err != nil {
		return true, err
	}

	for _, state := range outdated {
		if err = c.folder.rememberReload(ctx, state.inspection); err != nil {
			return true, err
		}
	}
	return true, nil
}

// outdatedHolders returns those of a node that differ from the folder. It passes over one that is silent
// if another has work, because etcd may serve its clients only once its certificate for peers is renewed.
func (c *change) outdatedHolders(ctx context.Context, id string) ([]*comparison, error) {
	all, err := c.folder.compareAll(ctx, c.holders[id])
	if err != nil {
		return nil, err
	}

	var outdated []*comparison
	var silence error
	for _, state := range all {
		if state.silence != nil {
			silence = state.silence
		} else if !state.isCurrent() {
			outdated = append(outdated, state)
		}
	}

	if len(outdated) == 0 {
		return nil, silence
	}
	return outdated, nil
}

// expectAfterReload expects the new certificates, and that whatever works now still works.
func (c *change) expectAfterReload(ctx context.Context, id string, outdated []*comparison) *expectation {
	expected := &expectation{node: id, leaves: map[string][]*x509.Certificate{}, mustBeReady: c.checkReady(ctx, id) == nil}
	for _, state := range outdated {
		expected.holders = append(expected.holders, state.holder)
		expected.leaves[state.ID] = state.wantedLeaves()
	}

	ports := c.folder.memberPortsOf(ctx, c.cluster, id)
	expected.memberPorts = slices.DeleteFunc(ports, func(port memberPort) bool { return port.silence != nil })
	return expected
}

// expectAfterRestart expects the node to serve the certificates in its own files, and not those in the folder. The
// folder may have a newer certificate by now, if the roll was interrupted, and the next roll delivers that.
func (c *change) expectAfterRestart(ctx context.Context, id string) (*expectation, error) {
	expected := &expectation{node: id, holders: c.holders[id], leaves: map[string][]*x509.Certificate{}, mustBeReady: true}
	for _, h := range expected.holders {
		installed, err := h.readFiles(ctx)
		if err != nil {
			return nil, err
		}
		expected.leaves[h.ID] = installed.leaves()
	}
	return expected, nil
}

// checkBeforeInstalling repeats the checks of the plan for one node, because a roll may be resumed long afterwards.
func (c *change) checkBeforeInstalling(ctx context.Context, id string, states []*comparison) error {
	if c.listeners == nil {
		c.listeners = listenersOf(ctx, c.cluster)
		c.witnesses = c.folder.witnessesBeside(ctx, c.cluster, id)
	}
	if err := c.checkNoLockoutLasts(ctx); err != nil {
		return err
	}

	for _, state := range states {
		if !state.hasFiles() {
			return state.silence
		}
		if err := state.checkDeliverable(); err != nil {
			return err
		}
		if err := state.checkListenersAccept(ctx, c.listeners); err != nil {
			return fmt.Errorf("%w; %s", err, contexts.HintOf(err)) // A paused roll has a hint of its own.
		}
	}
	return nil
}

// install gives a node's holders their new files, and records what confirm and Undo need. It reloads nothing.
func (c *change) install(ctx context.Context, id string, states []*comparison) error {
	if err := c.checkBeforeInstalling(ctx, id, states); err != nil {
		return err
	}

	// Note whom the node admits while it still has its former files. It must admit them all afterwards too.
	ofNode := slices.DeleteFunc(slices.Clone(c.listeners), func(l listener) bool { return l.member != id })
	c.admitted[id] = admissionsAt(ctx, ofNode, c.witnesses)
	if err := c.checkFilesStillTrust(id, states); err != nil {
		return err
	}

	for _, state := range states {
		if err := c.cluster.Holds(ctx, c.hold); err != nil {
			return err
		}

		// A holder is recorded before its files change, so that Undo also covers an installation that fails halfway.
		keepsItsFiles := state.want.chain == nil && state.want.bundle == nil
		if !keepsItsFiles || state.installed.isUnconfirmed {
			c.begun[state.Node] = append(c.begun[state.Node], state)
		}
		if keepsItsFiles {
			continue
		}
		if err := state.install(ctx, state.want); err != nil {
			return err
		}
	}
	return nil
}

// BeforeRestart implements roll.Change. It does not need the node to answer: a killed roll may have left it stopped.
func (c *change) BeforeRestart(ctx context.Context, id string) error {
	states, err := c.folder.compareAll(ctx, c.holders[id])
	if err != nil {
		return err
	}
	return c.install(ctx, id, states)
}

// AfterRestart implements roll.Change.
func (c *change) AfterRestart(ctx context.Context, id string) error {
	expected, err := c.expectAfterRestart(ctx, id)
	if err != nil {
		return err
	}
	return c.confirm(ctx, expected)
}

// confirm waits until a node works with its new files, and then deletes the former ones.
func (c *change) confirm(ctx context.Context, expected *expectation) error {
	id := expected.node
	if err := c.await(ctx, id, func() error { return c.checkMeets(ctx, expected) }); err != nil {
		return fmt.Errorf("node %s does not work with its new files after %s: %w", id, c.reloadLimit(id), err)
	}

	// The new files work, so Undo must not take them back, even if the cleanup below fails.
	before := c.begun[id]
	delete(c.begun, id)
	for _, h := range expected.holders {
		if err := h.confirm(ctx); err != nil {
			return err
		}
	}

	for _, state := range before {
		if err := c.folder.unstage(state.inspection); err != nil {
			return err
		}
	}
	return nil
}

func (c *change) checkMeets(ctx context.Context, expected *expectation) error {
	for _, h := range expected.holders {
		endpoints, err := c.folder.endpointsOf(ctx, h)
		if err != nil {
			return err
		}
		for _, e := range endpoints {
			if err = cmp.Or(e.checkServes(expected.leaves[h.ID]...), c.checkKeepsChain(expected.node, e)); err != nil {
				return err
			}
		}
	}

	for _, port := range expected.memberPorts {
		if _, err := shakeHands(ctx, port.address, c.folder.client...); err != nil {
			return fmt.Errorf("its port between members, %s, no longer makes a handshake, and may share the replaced key, which tls.keep_key keeps: %w",
				port.address.Host, err)
		}
	}

	for _, admitted := range c.admitted[expected.node] {
		if err := admitted.checkStillHolds(ctx); err != nil {
			return err
		}
	}

	if expected.mustBeReady {
		return c.checkReady(ctx, expected.node)
	}
	return nil
}

func (c *change) checkKeepsChain(id string, now endpoint) error {
	for _, before := range c.begun[id] {
		at := slices.IndexFunc(before.endpoints, func(e endpoint) bool { return e.address.Host == now.address.Host })
		if at >= 0 {
			return now.checkKeepsChain(before.endpoints[at], before.want.chain)
		}
	}
	return nil
}

func (c *change) checkReady(ctx context.Context, id string) error {
	if state := c.cluster.Probe(ctx, id); !state.Ready() {
		return errors.New(state.Silent + strings.Join(state.Wrong, "; "))
	}
	return nil
}

func (c *change) reloadLimit(id string) time.Duration { return c.holders[id][0].ReloadLimit }

// await repeats a check until it passes, or the node's time for a reload is over.
func (c *change) await(ctx context.Context, id string, check func() error) error {
	deadline := time.Now().Add(c.reloadLimit(id))
	for {
		err := check()
		if err == nil || time.Now().After(deadline) || !sleep.For(ctx, pollInterval) {
			return err
		}
	}
}

// Undo implements roll.Change.
func (c *change) Undo(ctx context.Context, id string, wasStopped bool) string {
	before := c.begun[id]
	switch {
	case before == nil && !wasStopped, c.cluster.Holds(ctx, c.hold) != nil:
		return ""
	case slices.ContainsFunc(before, (*comparison).hasNoWayBack):
		return "its former certificate has expired, and does not return: " + c.adviceForNewFiles(id)
	case wasStopped && c.worksWithItsFiles(ctx, id): // The pause has another cause, such as the canary.
		return ""
	}

	for _, h := range c.holders[id] {
		if err := h.restore(ctx); err != nil {
			return "its former files could not be put back: " + err.Error()
		}
	}
	if err := c.loadFormerFiles(ctx, id, wasStopped); err != nil {
		return "its former files are back, but it may not use them: " + err.Error()
	}

	// The former files do not undo a change of the node's loaded authorities, so somebody may still be locked out.
	if err := c.await(ctx, id, func() error { return c.noteLockouts(ctx, id) }); err != nil {
		return "its former files are back, but " + err.Error()
	}
	return "its former files are back, and it is ready"
}

// adviceForNewFiles says how the operator can make a node use its new files, without a loss.
func (c *change) adviceForNewFiles(id string) string {
	const riskOfRestart = "a restart erases whatever the node keeps only in memory"
	if !c.holders[id][0].CanReload {
		return "restart the node yourself once it has the new files, but save its data first, because " + riskOfRestart
	}

	advice := "once it has the new files, have it reload them"
	if c.cluster.Config.ProfileName() == systems.Valkey {
		advice += " with `CONFIG SET tls-cert-file PATH`, which `valkey-cli --tls --insecure` can send"
	}
	return advice + "; " + riskOfRestart
}

func (c *change) worksWithItsFiles(ctx context.Context, id string) bool {
	expected, err := c.expectAfterRestart(ctx, id)
	return err == nil && c.checkMeets(ctx, expected) == nil
}

// loadFormerFiles restarts a node without the roll's checks only if the roll has stopped it and it
// is not ready, so that the cluster loses nothing. After a mere reload, a node whose probes fail
// may still be serving its open connections.
func (c *change) loadFormerFiles(ctx context.Context, id string, wasStopped bool) error {
	var err error
	state := c.cluster.Probe(ctx, id)
	if wasStopped && !state.Ready() {
		err = c.cluster.Restart(ctx, state, c.hold)
	} else {
		err = c.reloadAll(ctx, id)
	}
	if err != nil {
		return err
	}

	return c.await(ctx, id, func() error {
		if wasStopped {
			if stillDrained := c.cluster.Undrain(ctx, id, c.hold); stillDrained != nil {
				return stillDrained
			}
		}
		return c.checkReady(ctx, id)
	})
}

// reloadAll goes on after a failure, because each certificate may belong to a program of its own.
func (c *change) reloadAll(ctx context.Context, id string) error {
	var firstFailure error
	for _, h := range c.holders[id] {
		firstFailure = cmp.Or(firstFailure, h.reload(ctx))
	}
	return firstFailure
}

// A reload must not lock out a peer or a client. It also loads the node's authorities, and putting the former
// certificate back does not undo that. So the functions below check beforehand, and record a lockout that happens
// anyway.

// lockoutsFile lists the admissions that a node has lost in the open roll, one on each line. Without it, a resumed roll
// would take the lockout for the normal state, and go on to the next node.
const lockoutsFile = "lockouts"

func (a admission) String() string { return a.listener.String() + " admits " + a.witness.name }

// checkFilesStillTrust refuses a reload after which a node would no longer trust somebody whom it admits now. Under
// tidal's own authority, the delivery itself writes those files.
func (c *change) checkFilesStillTrust(id string, states []*comparison) error {
	if c.folder.hasAuthority() {
		return nil
	}

	for _, state := range states {
		trusted := slices.Concat(state.installed.bundles...)
		if len(trusted) == 0 || !state.reloadsTrust() {
			continue
		}

		for _, admitted := range c.admitted[id] {
			isOfHolder := slices.ContainsFunc(state.Served, func(address *url.URL) bool { return address.Host == admitted.listener.address.Host })
			if !isOfHolder || !admitted.wasVerified || certchain.LeadsTo(admitted.witness.chain(), trusted) {
				continue
			}
			return fmt.Errorf("%s, but none of its ca_files trusts %q, so its reload would lock that out; add that authority to %s, "+
				"or name the file that has it in ca_files", admitted, admitted.witness.pair.Leaf.Issuer, state.placeOf(state.CAFiles[0]))
		}
	}
	return nil
}

// noteLockouts records the admissions that a node no longer grants, and returns the first such failure.
func (c *change) noteLockouts(ctx context.Context, id string) error {
	var lost []string
	var firstFailure error
	for _, admitted := range c.admitted[id] {
		if err := admitted.checkStillHolds(ctx); err != nil {
			lost = append(lost, admitted.String())
			firstFailure = cmp.Or(firstFailure, err)
		}
	}

	if firstFailure == nil {
		return nil
	}
	return errors.Join(firstFailure, writePrivateFile(filepath.Join(c.folder.dir, lockoutsFile), []byte(strings.Join(lost, "\n"))))
}

// checkNoLockoutLasts lets the roll go on only when the recorded admissions are back. One whose witness has left the
// recipe no longer counts.
func (c *change) checkNoLockoutLasts(ctx context.Context) error {
	text, err := files.ReadLimited(filepath.Join(c.folder.dir, lockoutsFile), maxFile)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}

	lost := strings.Split(string(text), "\n")
	for _, l := range c.listeners {
		for _, w := range c.witnesses {
			former := admission{listener: l, witness: w}
			if !slices.Contains(lost, former.String()) {
				continue
			}
			if err = former.checkStillHolds(ctx); err != nil {
				return fmt.Errorf("%w; mend that and reload the node, or end the roll with `tidal roll abort` if it is intended", err)
			}
		}
	}
	return c.folder.forgetLockouts()
}

func (f *folder) forgetLockouts() error { return os.RemoveAll(filepath.Join(f.dir, lockoutsFile)) }
