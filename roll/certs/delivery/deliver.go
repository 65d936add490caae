package delivery

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"tidal/node/kit/fault"
	"tidal/pki"
)

const silenceHint = "mend that cause, and run the command again; it needs running nodes, and on each machine the files that the recipe names"

// rules holds the points in which a renewal is more lenient than a rotation.
type rules struct {
	skipsSilentHolders bool
	dropsRoots         bool
}

// workList is the result of comparing all holders with the folder.
type workList struct {
	nodes      []string // These differ from the folder.
	restarts   bool
	outdated   []*comparison // These are the holders behind nodes and clients.
	untidy     []*comparison // These have links in their folders.
	dropsTrust bool          // It is set if a holder loses an authority, which the operator has allowed.
	clients    []*comparison // These differ too.
	stranded   []*comparison // These make no handshake, and have an expired certificate.
	// reissue names the certificates of nodes at which only the bundle would change. They are signed
	// anew, so that the served serial number proves the reload. Patroni does not even read its
	// authorities again unless that number has changed.
	reissue []string
	// postponesDrop is set if the bundle needs a further delivery after this one.
	postponesDrop bool

	silences []error
	damages  []string
}

// deliver brings the nodes and the clients up to date with the folder. It starts no roll if the nodes are.
func (s *System) deliver(ctx context.Context, allowed rules) error {
	// An interrupted roll is finished first, so that the work is listed from the state that it leaves.
	if err := s.Rolls.Resume(ctx, s.Dir); err != nil {
		return err
	}
	work, err := s.prepareWork(ctx, allowed)
	if err != nil {
		return err
	}

	if err = s.checkWorkIsAccepted(ctx, &work); err != nil {
		return err
	}

	// The clients go first, because the roll's own probes may need one of their certificates.
	failures := s.deliverToClients(ctx, work.clients)
	if err = s.rollNodes(ctx, &work); err != nil {
		return errors.Join(append(failures, err)...)
	}

	if len(work.nodes) > 0 && len(work.silences) > 0 { // The roll may have ended a silence, by giving the cluster its quorum back.
		if work, err = s.listWork(ctx, allowed); err != nil {
			return err
		}
		for _, id := range work.nodes {
			failures = append(failures, fmt.Errorf("node %s answers only now, and has not got its new files", id))
		}
	}
	for _, c := range work.untidy {
		if err = c.tidy(ctx); err != nil {
			failures = append(failures, err)
		}
	}

	// Silent holders and damaged files fail the command only now, so that the others have got their certificates.
	failures = append(failures, work.silences...)
	if len(failures) > 0 {
		err = fmt.Errorf("not all certificates are known to be up to date: %w", errors.Join(failures...))
		return fault.WithHint(fault.WithCode(fault.Degraded, err), silenceHint)
	}
	if len(work.damages) > 0 {
		return fault.WithCode(fault.Degraded, errors.New(strings.Join(work.damages, "\n")))
	}

	// This delivery has held the bundle back, so that all holders got their certificates first. A second one brings it.
	if work.postponesDrop && len(work.nodes)+len(work.clients) > 0 {
		return s.deliver(ctx, allowed)
	}
	return nil
}

// checkWorkIsAccepted refuses the delivery, before its first file is copied, if that would lock anybody out.
func (s *System) checkWorkIsAccepted(ctx context.Context, work *workList) error {
	if len(work.outdated) == 0 {
		return nil
	}
	if work.dropsTrust {
		if err := s.checkRecipeHasAllMembers(ctx); err != nil {
			return err
		}
	}
	cluster, err := s.reopenCluster()
	if err != nil {
		return err
	}

	listeners := listenersOf(ctx, cluster)
	for _, c := range work.outdated {
		if err = c.checkTakesNoSharedKey(ctx); err != nil {
			return err
		}
		if err = c.checkListenersAccept(ctx, listeners); err != nil {
			return err
		}
	}
	return nil
}

func (s *System) rollNodes(ctx context.Context, work *workList) error {
	if len(work.nodes) == 0 {
		return nil
	}

	how := "a reload"
	if work.restarts {
		how = "a restart"
	}
	s.Notef("these nodes get new files and %s, one at a time and any leader last: %s", how, strings.Join(work.nodes, ", "))
	return s.Rolls.Start(ctx, s.Dir, work.nodes, work.restarts)
}

// prepareWork lists the work. If that has stranded nodes to rescue or certificates to sign anew, it does so and lists
// the work again, because both change what is left to do.
func (s *System) prepareWork(ctx context.Context, allowed rules) (workList, error) {
	work, err := s.listWork(ctx, allowed)
	if err != nil || len(work.reissue)+len(work.stranded) == 0 {
		return work, err
	}

	if err = s.rescue(ctx, work.stranded); err != nil {
		return work, err
	}
	if len(work.reissue) > 0 { // Further nodes may share those certificates.
		if _, err = s.renewInFolder(ctx, pki.Renewal{What: work.reissue}); err != nil {
			return work, err
		}
	}
	return s.listWork(ctx, allowed)
}

// rescue gives all stranded nodes their certificates without a roll. They serve nobody, and one may
// answer only once the others have theirs.
func (s *System) rescue(ctx context.Context, stranded []*comparison) error {
	for _, c := range stranded {
		if err := c.checkTakesNoSharedKey(ctx); err != nil {
			return err
		}
		if err := c.install(ctx, wantedFiles{chain: c.want.chain, key: c.want.key}); err != nil {
			return err
		}
		if err := c.confirm(ctx); err != nil { // The expired certificate must never return.
			return err
		}

		s.Notef("%s makes no handshake, and its certificate had expired. It has a new one now: start it if it is down", c)
		if err := c.reload(ctx); err != nil {
			s.Notef("note: %v", err)
		}
	}
	return nil
}

// listWork compares all holders with the folder, and changes nothing. It fails if a delivery would not be safe.
func (s *System) listWork(ctx context.Context, allowed rules) (workList, error) {
	f, err := s.readFolder()
	if err != nil {
		return workList{}, err
	}
	holders := holdersOf(s.Cluster)
	f.postponeDropIfNeeded(ctx, holders)
	all, err := f.compareAll(ctx, holders)
	if err != nil {
		return workList{}, err
	}

	work, err := workFor(all, allowed)
	if err != nil {
		return work, err
	}
	work.postponesDrop = f.postponesDrop
	for _, client := range work.clients {
		if err = client.checkNodesAdmit(ctx, all); err != nil {
			return work, err
		}
	}
	return work, nil
}

// workFor fails if it is unsafe to deliver to any of the holders.
func workFor(all []*comparison, allowed rules) (workList, error) {
	var work workList
	for _, c := range all {
		if err := work.add(c, allowed); err != nil {
			return work, err
		}
	}
	work.nodes = slices.Compact(slices.Sorted(slices.Values(work.nodes)))
	work.damages = slices.Compact(slices.Sorted(slices.Values(work.damages)))

	switch {
	case len(work.silences) == len(all) && len(work.stranded) == 0:
		return work, fault.WithHint(fault.WithCode(fault.Unreachable, work.silences[0]), silenceHint)
	case len(work.silences) > 0 && !allowed.skipsSilentHolders:
		return work, refusef(silenceHint, "a rotation needs every node: %v", work.silences[0])
	}
	return work, nil
}

func (w *workList) add(c *comparison, allowed rules) error {
	if c.installed.damage != "" {
		w.damages = append(w.damages, fmt.Sprintf("on %s, %s", c.Host, c.installed.damage))
	}
	if c.installed.isUntidy {
		w.untidy = append(w.untidy, c)
	}

	// A silent holder gets nothing, unless its expired certificate may be the cause of the silence.
	if c.silence != nil {
		w.silences = append(w.silences, c.silence)
		if !c.isStranded() || c.hasWantedLeaf() {
			return nil
		}
	}

	if err := c.checkDeliverable(); err != nil {
		return err
	}
	if err := c.checkNoTrustIsLost(); err != nil {
		if !allowed.dropsRoots {
			return err
		}
		w.dropsTrust = true
	}

	switch {
	case c.isStranded():
		w.stranded = append(w.stranded, c)
	case c.isCurrent():
	case c.IsClient():
		w.clients = append(w.clients, c)
		w.outdated = append(w.outdated, c)
	default:
		w.addNode(c)
		w.outdated = append(w.outdated, c)
	}
	return nil
}

func (w *workList) addNode(c *comparison) {
	w.nodes = append(w.nodes, c.Node)
	if c.needsRestart() && !c.hasExpired() {
		w.restarts = true
	}
	if !c.needsRestart() && c.trustChanges() && c.hasWantedLeaf() {
		w.reissue = append(w.reissue, "node/"+c.folder.certificateNameOf(c.Node))
	}
}

// checkClientKeepsIdentity refuses a certificate of tidal's authority that would change who the client is.
func (c *comparison) checkClientKeepsIdentity() error {
	present := c.installed.leaf().Subject.CommonName
	issued := c.want.chain[0].Subject.CommonName
	isMove := c.folder.isForeign(c.installed.chains[0])

	switch {
	case issued == present || issued == "":
		return nil
	case present == "":
		return refusef(c.folder.issueCommand(c.holder)+" --no-common-name --overwrite",
			"%s has a certificate without a common name, as etcd's gateway demands, and its new one has %q", c, issued)
	case !isMove:
		return refusef("name the table below tls.clients after the client whose certificate those files hold",
			"%s has the certificate of %q, and would get that of %q", c, present, issued)
	}
	return nil
}

// checkNodesAdmit tries a client's new certificate at the nodes. Their files do not show everything,
// because a node may admit only certain names, or may have read its authorities long ago.
func (c *comparison) checkNodesAdmit(ctx context.Context, all []*comparison) error {
	if c.want.chain == nil {
		return nil
	}
	pair, err := c.wantedPair(ctx)
	if errors.Is(err, errUnusableKey) {
		return nil
	}
	if err != nil {
		return err
	}

	// The recipe does not say which of a node's ports the client uses, so one is enough.
	for _, node := range all {
		isAdmitted := slices.ContainsFunc(node.endpoints, func(e endpoint) bool {
			result, silence := shakeHands(ctx, e.address, pair)
			return silence == nil && result.Refusal == nil
		})
		servesClients := node.Name == "" && node.silence == nil
		if servesClients && !isAdmitted {
			return refusef("nothing was copied; the node's log may show the cause", "%s does not admit the new certificate of %s", node, c)
		}
	}
	return nil
}

// deliverToClients returns the failures. After a client has failed on one machine, its other machines keep their files.
func (s *System) deliverToClients(ctx context.Context, clients []*comparison) []error {
	var failures []error
	hasFailed := map[string]bool{}
	for _, client := range clients {
		if hasFailed[client.Name] {
			continue
		}

		if err := client.installAndReload(ctx); err != nil {
			hasFailed[client.Name] = true
			failures = append(failures, err)
			continue
		}
		s.Notef("%s has its new files in %s", client, client.Dir)
		if err := client.folder.unstage(client.inspection); err != nil {
			failures = append(failures, err)
		}
	}
	return failures
}

func (c *comparison) installAndReload(ctx context.Context) error {
	if err := c.install(ctx, c.want); err != nil {
		return err
	}

	// From here on, an interrupt must not leave the client between its two sets of files.
	ctx = context.WithoutCancel(ctx)
	failure := c.reload(ctx)
	if failure == nil {
		return c.confirm(ctx)
	}

	if c.hasNoWayBack() {
		return fmt.Errorf("%w; it keeps its new files, and the next renewal repeats the reload", failure)
	}
	if err := c.restore(ctx); err != nil {
		return fmt.Errorf("%w; its former files could not be put back: %w", failure, err)
	}
	if c.reload(ctx) != nil {
		return fmt.Errorf("%w; its former files are back, but the reload fails with them too", failure)
	}
	return fmt.Errorf("%w; its former files are back", failure)
}

// FinishResumed follows a roll that `tidal roll resume` has completed. That roll has only the nodes which answered
// when it was planned, so this fails if any holder still lacks its certificate.
func (s *System) FinishResumed(ctx context.Context) error {
	f, err := s.readFolder()
	if err != nil {
		return err
	}
	if !f.hasAuthority() {
		return errors.Join(f.removeStaged(), s.unfinished(f.settleAsked(ctx, holdersOf(s.Cluster))))
	}

	holders := holdersOf(s.Cluster)
	f.postponeDropIfNeeded(ctx, holders)
	all, err := f.compareAll(ctx, holders)
	if err != nil {
		return err
	}

	var failures []error
	for _, c := range all {
		if c.silence != nil {
			failures = append(failures, c.silence)
		} else if !c.isCurrent() {
			failures = append(failures, fmt.Errorf("%s has not got its new files", c))
		}
	}
	return s.unfinished(errors.Join(failures...))
}

// unfinished reports the holders that a delivery has left out. It returns nil for a nil cause.
func (s *System) unfinished(cause error) error {
	if cause == nil {
		return nil
	}
	err := fault.WithCode(fault.Degraded, fmt.Errorf("not all certificates are known to be up to date: %w", cause))
	return fault.WithHint(err, "once those machines and their nodes answer, this delivers the rest: "+renewCommand(s.Cluster))
}

// Abandon follows the abort of a delivery's roll. It forgets what was asked, and removes the keys that were waiting. If
// a kill has left links on a machine, it turns those into plain files again.
func (s *System) Abandon(ctx context.Context) error {
	for _, err := range concurrently(holdersOf(s.Cluster), func(h holder) error { return h.finishKilledChange(ctx) }) {
		if err != nil {
			s.Notef("warning: a change that was killed may have left links, until the next renewal: %v", err)
		}
	}

	f := &folder{dir: s.Dir}
	if !s.Cluster.Config.HasSigner() {
		return f.forgetLockouts()
	}
	return errors.Join(f.forgetLockouts(), f.removeStaged(), os.RemoveAll(filepath.Join(s.Dir, askedFolder)))
}
