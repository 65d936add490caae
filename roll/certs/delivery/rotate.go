package delivery

import (
	"context"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"tidal/node/kit/fault"
	"tidal/node/kit/files"
	"tidal/pki"
	"tidal/pki/certchain"
	"tidal/roll/certs/authority"
)

// Rotation holds the operator's choices for a rotation.
type Rotation struct {
	Rekey bool
	Allow []string // The new authority may also sign for these domains.
	// Confirm reports whether the operator allows a phase that could lock clients out.
	Confirm func(next Phase) bool
}

// Rotate begins or continues a rotation. It pauses before a phase that is not confirmed.
func (s *System) Rotate(ctx context.Context, choices Rotation) error {
	return s.exclusively(ctx, func() error {
		progress, err := s.PlanRotation(ctx, choices)
		if err != nil {
			return err
		}
		return s.runPhases(ctx, progress, choices)
	})
}

// Rollback returns to the old authority, which is possible until the phase drop begins.
func (s *System) Rollback(ctx context.Context, choices Rotation) error {
	return s.exclusively(ctx, func() error {
		progress, err := ReadProgress(s.Dir)
		switch {
		case err != nil:
			return err
		case progress.GoesBack:
			return s.runPhases(ctx, progress, choices)
		case progress.Phase == "":
			return refusef("", "no rotation is under way in %s", s.Dir)
		case progress.Adopts:
			return refusef("each node has its first files in .tidal/original, below tls.dir", "tidal cannot sign under the former authority, so it cannot go back")
		case progress.Phase != PhaseTrust && progress.Phase != PhaseIssue:
			return refusef("complete the rotation: "+s.NextCommand(progress), "the old authority is being dropped already")
		}

		roots, err := pki.StartRotation(ctx, s.Dir, time.Now()) // A killed command may not have got that far.
		if err != nil {
			return err
		}

		back := Progress{Phase: PhaseIssue, GoesBack: true, Outgoing: []string{roots.New}}
		if progress.Phase == PhaseTrust { // The new authority has signed nothing, so no client depends on it.
			back.Phase = PhaseDrop
		}
		return s.runPhases(ctx, back, choices)
	})
}

// NextCommand returns the command that continues a rotation.
func (s *System) NextCommand(progress Progress) string {
	if progress.GoesBack {
		return command("tidal", "certs", "rotate", "rollback", "--cluster", s.Cluster.Config.Name)
	}
	return command("tidal", "certs", "rotate", "--cluster", s.Cluster.Config.Name)
}

func (s *System) runPhases(ctx context.Context, progress Progress, choices Rotation) error {
	following := map[Phase]Phase{PhaseTrust: PhaseIssue, PhaseIssue: PhaseDrop, PhaseDrop: phaseRetire}
	for {
		// A phase is stored before any of its work, so that a repeated command continues with it and does not ask the
		// operator again.
		if err := progress.save(s.Dir); err != nil {
			return err
		}
		if progress.Phase == phaseRetire {
			return s.retire()
		}
		if err := s.runPhase(ctx, &progress); err != nil {
			return err
		}

		s.Notef("phase %s is complete on every node", progress.Phase)
		progress.Phase = following[progress.Phase]
		if err := s.awaitOperator(progress, choices); err != nil {
			return err
		}
	}
}

func (s *System) runPhase(ctx context.Context, progress *Progress) error {
	if err := s.changeFolder(ctx, *progress); err != nil {
		return err
	}
	if err := s.renewForPhase(ctx, progress); err != nil {
		return err
	}

	err := s.deliver(ctx, rules{})
	isDropOfMove := progress.Adopts && progress.Phase == PhaseDrop
	if isDropOfMove && fault.CodeOf(err) == fault.Paused {
		s.Notef("note: a node cannot rejoin while its peers use certificates of the former authority. " +
			"If they have files that the recipe lacks, add those to tls.cert_files and tls.key_files before you go on")
	}
	if err != nil {
		return err
	}
	return s.checkMembersAreReady(ctx, *progress)
}

// changeFolder makes a phase's change to the authorities. Each of these steps can be repeated.
func (s *System) changeFolder(ctx context.Context, progress Progress) (err error) {
	now := time.Now()
	switch {
	case progress.Adopts:
		err = s.removeDroppedRoots(ctx)
	case progress.Phase == PhaseTrust:
		_, err = pki.StartWiderRotation(ctx, s.Dir, progress.Allow, now)
	case progress.Phase == PhaseIssue && progress.GoesBack:
		_, err = pki.UndoRotation(ctx, s.Dir, now)
	case progress.Phase == PhaseIssue:
		_, err = pki.SwitchAuthority(ctx, s.Dir, now)
	case progress.GoesBack:
		_, err = pki.EndUndo(ctx, s.Dir, now)
	default:
		_, err = pki.EndTrust(ctx, s.Dir, now)
	}
	return err
}

func (s *System) removeDroppedRoots(ctx context.Context) error {
	f, err := s.readFolder()
	if err != nil {
		return err
	}
	for _, root := range f.bundle {
		if f.progress.drops(root) {
			if _, err = pki.RemoveRoot(ctx, s.Dir, pki.Fingerprint(root), time.Now()); err != nil {
				return err
			}
		}
	}
	return nil
}

// renewForPhase makes the new keys, once. Otherwise it renews whatever has become due while the
// rotation was waiting for the operator.
func (s *System) renewForPhase(ctx context.Context, progress *Progress) error {
	if !progress.Rekeys || progress.HasNewKeys || progress.Phase != PhaseIssue {
		_, err := s.renewInFolder(ctx, pki.Renewal{})
		return err
	}
	if _, err := s.renewInFolder(ctx, pki.Renewal{All: true, Rekey: true}); err != nil {
		return err
	}
	progress.HasNewKeys = true
	return progress.save(s.Dir)
}

// awaitOperator says what the clients need before the next phase, and asks whether they have it.
func (s *System) awaitOperator(next Progress, choices Rotation) error {
	switch next.Phase {
	case PhaseIssue:
		s.Notef("Next, the nodes get certificates of the new authority. Before that, every client must trust %s, which has both authorities.",
			authority.BundleFile(s.Dir))
	case PhaseDrop:
		clients, _ := filepath.Glob(filepath.Join(s.Dir, "clients", "*")) // They serve only as examples.
		s.Notef("Next, the nodes stop trusting the outgoing authority, which cannot be undone. Before that, every client that has a certificate "+
			"must use a new one. `tidal certs issue` makes more than these: %s", strings.Join(clients, ", "))
	default:
		return nil
	}

	if !choices.Confirm(next.Phase) {
		err := fmt.Errorf("the rotation waits before the phase %s, because tidal cannot see the clients", next.Phase)
		hint := fmt.Sprintf("when they are ready: %s --clients-ready %s", s.NextCommand(next), next.Phase)
		return fault.WithHint(fault.WithCode(fault.Paused, err), hint)
	}

	if err := s.checkOwnCertificate(next); err != nil {
		return err
	}

	// By allowing the phase drop, the operator has confirmed that the clients have their new certificates.
	return s.rememberCopies(next.Phase == PhaseDrop)
}

func (s *System) retire() error {
	retired, err := pki.RetireAuthority(s.Dir)
	if err != nil {
		return err
	}
	if retired != "" {
		s.Notef("the retired authority is in %s: delete it", retired)
	}
	s.Notef("Clients trust the outgoing authority until they get %s again. Connections that are open stay open.", authority.BundleFile(s.Dir))

	f, err := s.readFolder()
	if err != nil {
		return err
	}
	for _, root := range f.bundle {
		if !root.Equal(f.root) {
			s.Notef("warning: the nodes still trust the authority %q; to end that, take it out with `tidal certs bundle remove`, and run: %s --force",
				root.Subject.CommonName, renewCommand(s.Cluster))
		}
	}
	return Progress{}.save(s.Dir)
}

// PlanRotation returns the state from which Rotate would go on, and changes nothing. For a new
// rotation it looks at every node, and fails if something is in the way.
func (s *System) PlanRotation(ctx context.Context, choices Rotation) (Progress, error) {
	for _, domain := range choices.Allow {
		if _, err := pki.ParseName(domain); err != nil {
			return Progress{}, err
		}
	}
	progress, err := ReadProgress(s.Dir)
	if err != nil {
		return progress, err
	}
	if progress.Phase == "" {
		return s.planNewRotation(ctx, choices)
	}

	hint := "complete it first: " + s.NextCommand(progress)
	hasOtherDomains := len(choices.Allow) > 0 && !slices.Equal(choices.Allow, progress.Allow)
	switch {
	case progress.GoesBack:
		return progress, refusef(hint, "a rollback is under way")
	case hasOtherDomains || (choices.Rekey && !progress.Rekeys):
		return progress, refusef(hint, "a rotation is under way, which began without this --allow or --rekey")
	}
	return progress, nil
}

func (s *System) planNewRotation(ctx context.Context, choices Rotation) (Progress, error) {
	f, err := s.readFolder()
	if err != nil {
		return Progress{}, err
	}
	all, err := f.compareAll(ctx, holdersOf(s.Cluster))
	if err != nil {
		return Progress{}, err
	}

	for _, c := range all {
		if choices.Rekey && c.want.key == nil {
			return Progress{}, refusef("rotate without --rekey", "the key of %s is not in %s, so it cannot be replaced here", c, s.Dir)
		}
	}

	progress := Progress{Format: progressFormat, Phase: PhaseTrust, Rekeys: choices.Rekey, Allow: choices.Allow}
	progress.Adopts = slices.ContainsFunc(all, (*comparison).usesAnotherAuthority)
	if progress.Adopts {
		if len(choices.Allow) > 0 {
			return progress, refusef("leave out --allow", "the cluster moves to the folder's present authority, whose domains are fixed")
		}
		if progress.Outgoing, err = s.planMove(ctx, f, all); err != nil {
			return progress, err
		}
		return progress, s.checkNobodyIsCutOff(ctx, all, choices)
	}

	progress.Outgoing = []string{pki.Fingerprint(f.root)}
	if _, err = workFor(all, rules{}); err != nil {
		return progress, err
	}
	if _, err = s.knownMemberPorts(ctx, f); err != nil {
		return progress, err
	}
	return progress, s.checkNobodyIsCutOff(ctx, all, choices)
}

// checkNobodyIsCutOff refuses a rotation that would harm a member or a certificate which the recipe does not name.
func (s *System) checkNobodyIsCutOff(ctx context.Context, all []*comparison, choices Rotation) error {
	for _, c := range all {
		if !choices.Rekey && !c.getsAnotherKey() {
			continue
		}
		if err := c.checkKeyIsFree(ctx); err != nil {
			return err
		}
	}
	return s.checkRecipeHasAllMembers(ctx)
}

// checkMembersAreReady refuses to go on from a phase that has not reached a port between members. The
// rotation stays in that phase, so the same command completes it once the recipe is corrected.
func (s *System) checkMembersAreReady(ctx context.Context, completed Progress) error {
	if completed.Phase == PhaseDrop {
		return nil
	}
	if !completed.GoesBack {
		if err := s.checkRecipeHasAllMembers(ctx); err != nil {
			return err
		}
	}

	f, err := s.readFolder()
	if err != nil {
		return err
	}
	ports, err := s.knownMemberPorts(ctx, f)
	if err != nil {
		return err
	}

	again := ", and run the command again: " + s.NextCommand(completed)
	for _, port := range ports {
		servesOutgoing := slices.ContainsFunc(f.bundle, func(root *x509.Certificate) bool {
			return completed.isOutgoing(root) && certchain.ComesFrom(port.chain, root)
		})
		if !servesOutgoing {
			continue
		}
		if completed.Phase == PhaseIssue {
			return refusef("add its files to tls.cert_files and tls.key_files"+again,
				"%s of node %s still serves a certificate of the outgoing authority", port.address.Host, port.node)
		}
		if !s.admitsIncoming(ctx, f, port) {
			return refusef("add its file of authorities to tls.ca_files, or restart the members without a limit on names such as --peer-cert-allowed-cn"+again,
				"%s of node %s would refuse the new certificates of its peers", port.address.Host, port.node)
		}
	}
	return nil
}

// admitsIncoming reports whether a port accepts members with certificates of the incoming authority.
func (s *System) admitsIncoming(ctx context.Context, f *folder, port memberPort) bool {
	if !f.progress.Adopts {
		// If it refuses the present authority too, it objects to the name in tidal's test, which a rotation does not change.
		return len(port.wronglyRefused) == 0 || slices.ContainsFunc(port.wronglyRefused, f.root.Equal)
	}

	// A move changes the members' common names, so only a real certificate shows the outcome.
	holders := holdersOf(s.Cluster)
	issued, err := f.issuedTo(holders[slices.IndexFunc(holders, func(h holder) bool { return h.ID == port.node })])
	if err != nil {
		return false
	}
	pair, err := issued.keyPair()
	if err != nil { // Only the node has its key.
		return len(port.wronglyRefused) == 0
	}
	result, err := shakeHands(ctx, port.address, pair)
	return err == nil && result.Refusal == nil
}

// checkOwnCertificate refuses a phase that would lock out the recipe's own probes.
func (s *System) checkOwnCertificate(next Progress) error {
	if s.Target.Cert == "" {
		return nil
	}
	chain, err := certchain.Read(s.Target.Cert)
	if err != nil {
		return err
	}
	bundle, err := certchain.Read(authority.BundleFile(s.Dir))
	if err != nil {
		return err
	}

	for _, root := range bundle {
		if next.drops(root) && certchain.ComesFrom(chain, root) {
			admin := pki.ClientFiles(s.Dir, "admin")
			hint := fmt.Sprintf("set cert = %q and key = %q in the recipe, and run the command again. "+
				"If the system takes its users from certificates, issue one for tidal's present user instead", admin.Cert, admin.Key)
			return refusef(hint, "the recipe's own certificate %s comes from the outgoing authority", s.Target.Cert)
		}
	}
	return nil
}

// Phase is a step of a rotation.
type Phase string

// These are the phases, in their order.
const (
	PhaseTrust  Phase = "trust"  // The nodes come to trust both authorities.
	PhaseIssue  Phase = "issue"  // They get certificates of the incoming authority.
	PhaseDrop   Phase = "drop"   // They stop trusting the outgoing authority.
	phaseRetire Phase = "retire" // That authority's keys are set aside.
)

const (
	progressFile   = "delivery.json"
	progressFormat = 1
)

// Progress is the state of a rotation. A phase is stored once the operator has allowed it, and
// before any of its work is done. Without a rotation, the phase is "".
type Progress struct {
	Format   int      `json:"format"`
	Phase    Phase    `json:"phase"`
	Outgoing []string `json:"outgoing,omitempty"` // These are the fingerprints of the roots to drop.
	// Adopts is set if the cluster moves from somebody else's authority to that of the folder.
	Adopts bool `json:"adopts,omitempty"`
	// GoesBack is set for a rollback, which takes the last two phases towards the old authority.
	GoesBack bool `json:"goes_back,omitempty"`
	// Rekeys is set if the phase issue replaces the private keys, and HasNewKeys once it has done so.
	Rekeys     bool `json:"rekeys,omitempty"`
	HasNewKeys bool `json:"has_new_keys,omitempty"`
	// Allow lists further domains for which the new authority may sign.
	Allow []string `json:"allow,omitempty"`
}

// KeepsCertificates reports whether the nodes must keep certificates that are not in the folder.
func (p Progress) KeepsCertificates() bool { return p.Adopts && p.Phase == PhaseTrust }

func (p Progress) isOutgoing(root *x509.Certificate) bool {
	return slices.Contains(p.Outgoing, pki.Fingerprint(root))
}

func (p Progress) drops(root *x509.Certificate) bool {
	return p.Phase == PhaseDrop && p.isOutgoing(root)
}

// ReadProgress returns the state of the rotation in a folder.
func ReadProgress(dir string) (Progress, error) {
	path := filepath.Join(dir, progressFile)
	text, err := files.ReadLimited(path, maxFile)
	if errors.Is(err, fs.ErrNotExist) {
		return Progress{Format: progressFormat}, nil
	}
	if err != nil {
		return Progress{}, fault.WithCode(fault.Config, err)
	}
	progress, err := parseProgress(text)
	if err != nil {
		return Progress{}, fault.WithCode(fault.Config, fmt.Errorf("read the state of the rotation in %s: %w", path, err))
	}
	return progress, nil
}

func parseProgress(text []byte) (Progress, error) {
	var p Progress
	if err := json.Unmarshal(text, &p); err != nil {
		return p, err
	}
	if p.Format != progressFormat || !slices.Contains([]Phase{"", PhaseTrust, PhaseIssue, PhaseDrop, phaseRetire}, p.Phase) {
		return p, fmt.Errorf("this release does not know format %d with phase %q", p.Format, p.Phase)
	}
	return p, nil
}

func (p Progress) save(dir string) error {
	p.Format = progressFormat
	text, err := json.Marshal(p)
	if err != nil {
		return err
	}
	return fault.WithCode(fault.Config, files.Replace(filepath.Join(dir, progressFile), text, files.Private))
}
