package certs

import (
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/console"
	"tidal/node/kit/phrase"
	"tidal/pki"
	"tidal/roll/certs/authority"
	"tidal/roll/contexts"
)

// usage says whether a node or client uses its file. It is a cell of the column IN USE.
type usage string

const (
	usageYes     usage = "yes"
	usageNo      usage = "no"
	usageUnknown usage = "unknown"
)

// writtenReport is the JSON output of the commands that sign certificates.
type writtenReport struct {
	pki.Report

	Unconfirmed []string           `json:"unconfirmed,omitempty"` // new files that are not known to be in use
	Replaced    []authority.Former `json:"replaced,omitempty"`
}

// reportWritten prints the files that a command has written, and what the cluster still lacks.
func (a *app) reportWritten(c *cli.Context, report pki.Report) (*standing, error) {
	s, err := a.standingOf(c, report.Dir)
	if err != nil {
		return nil, err
	}

	output := writtenReport{Report: report}
	// The states are changed below only for the printed table. Work on a copy, because scripts rely
	// on the original states in the JSON output.
	report.Files = slices.Clone(report.Files)
	var written []authority.Holder
	for i, file := range report.Files {
		holder := authority.Holder{Kind: file.Kind, Name: file.Name}
		isNew := file.State == "made" || file.State == "renewed"
		if file.Name == "" || !isNew {
			continue
		}
		written = append(written, holder)
		if s.Refuses(file.Serial, s.Current(holder).Key) {
			report.Files[i].State = string(pki.StateRevoked)
		} else if s.isInUse(holder) {
			continue
		}
		output.Unconfirmed = append(output.Unconfirmed, file.Path)
	}

	concernsNodes := slices.ContainsFunc(written, authority.Holder.IsNode)
	output.Replaced = slices.DeleteFunc(s.Former(), func(former authority.Former) bool {
		isShared := former.Holder().Name == pki.Shared
		isConcerned := slices.Contains(written, former.Holder()) || (isShared && concernsNodes)
		return !isConcerned
	})

	if console.Format(c) == console.FormatJSON {
		a.noteRemarks(report)
		err = a.WriteJSON(output)
	} else {
		err = a.printCertsTable(report, s.usageColumn(report))
		s.noteClientFiles(report)
	}

	s.noteNodeFiles(report, written)
	s.noteFormer(output.Replaced)
	return s, err
}

// isInUse reports whether a node or client is known to use its current certificate. A shared
// certificate must be in use on all nodes that share it. For a client, this is known only if the
// cluster's context points to the client's file.
func (s *standing) isInUse(holder authority.Holder) bool {
	if !holder.IsNode() {
		return isSameFile(s.FilesOf(holder).Cert, s.target.Cert)
	}
	serial := s.Current(holder).Serial
	lacksIt := func(m *authority.Member) bool {
		return s.HolderFor(m) == holder && (!m.Answered() || m.Certificates.Serial != serial)
	}
	return s.Serves(serial) && !slices.ContainsFunc(s.Members, lacksIt)
}

// usageColumn returns the cells of the column IN USE, or nil if the report has no renewed file. The
// state "renewed" speaks only of the file, because scripts copy the files that have it.
func (s *standing) usageColumn(report pki.Report) []usage {
	isRenewed := func(file pki.Result) bool { return file.State == "renewed" }
	if !slices.ContainsFunc(report.Files, isRenewed) {
		return nil
	}

	cells := make([]usage, len(report.Files))
	for i, file := range report.Files {
		belongsToNodeOrClient := file.Kind == "node" || file.Kind == "client"
		if belongsToNodeOrClient {
			cells[i] = s.usageOf(authority.Holder{Kind: file.Kind, Name: file.Name})
		}
	}
	return cells
}

// usageOf says no only if a node has answered with another certificate.
func (s *standing) usageOf(holder authority.Holder) usage {
	servesAnother := func(m *authority.Member) bool {
		return s.HolderFor(m) == holder && m.Answered() && m.Certificates.Serial != s.Current(holder).Serial
	}
	switch {
	case s.isInUse(holder):
		return usageYes
	case slices.ContainsFunc(s.Members, servesAnother):
		return usageNo
	default:
		return usageUnknown
	}
}

// replacesAnother reports whether a new certificate replaces one that its node or client may still
// be using.
func (s *standing) replacesAnother(file *pki.Result) bool {
	holder := authority.Holder{Kind: file.Kind, Name: file.Name}
	if file.State == "made" {
		return len(s.Valid(holder)) > 1 || s.SupersedesShared(holder)
	}
	return file.State == "renewed"
}

// filesToCopy returns the paths of a node's or client's certificate and key, for a message. It
// leaves out a key that is not in the directory, for example because it was generated on the
// machine that uses it.
func (s *standing) filesToCopy(holder authority.Holder) string {
	paths := s.FilesOf(holder)
	if !isFile(paths.Key) {
		return paths.Cert
	}
	return paths.Cert + " and " + paths.Key
}

func (s *standing) noteClientFiles(report pki.Report) {
	for _, file := range report.Files {
		holder := authority.Holder{Kind: file.Kind, Name: file.Name}
		if file.Kind == "client" && s.replacesAnother(&file) && !s.isInUse(holder) {
			s.notes.Notef("next: copy %s to %s, which uses its former files until then", s.filesToCopy(holder), holder)
		}
	}
}

// otherAuthorityAdvice is for a cluster of another system whose certificates may not be tidal's.
const otherAuthorityAdvice = "If its certificates come from another authority, keep that with the recipe's key tls.sign, or replace it by a rotation, " +
	"as in docs/reference/certificates.md#move-from-another-authority"

// noteNodeFiles tells the user how to get the report's node certificates onto the nodes.
func (s *standing) noteNodeFiles(report pki.Report, written []authority.Holder) {
	if !slices.ContainsFunc(report.Files, func(file pki.Result) bool { return file.Kind == "node" }) {
		return
	}
	switch {
	case s.isOtherSystem() && !s.contextTrustsAuthority():
		s.notes.Notef("note: no node was changed, and the recipe of cluster %s does not trust this authority yet. %s",
			s.target.Name, otherAuthorityAdvice)
	case s.isOtherSystem():
		s.next("no node was changed; install the certificates on the nodes", s.command("renew"))
	case s.Automatic():
		if slices.ContainsFunc(written, authority.Holder.IsNode) {
			s.notes.Notef("note: the nodes renew their certificates by themselves, keep their keys, and do not use the files in %s; %s",
				s.Dir, s.automaticRekeyAdvice())
		}
	case s.Answered():
		s.noteBacklog()
	default:
		s.noteSilence()
		for _, file := range report.Files {
			if file.Kind == "node" && s.replacesAnother(&file) {
				s.noteCopy(authority.NodeHolder(file.Name), file.Name)
			}
		}
	}
}

// automaticRekeyAdvice says how nodes with automatic certificates get new keys.
func (s *standing) automaticRekeyAdvice() string {
	return "`" + s.command("rotate --rekey") + "` replaces the keys of all nodes, and the authority"
}

func (s *standing) noteSilence() {
	if s.askErr != nil {
		s.notes.Notef("note: cluster %s could not be asked, so its nodes may use other certificates: %v", s.target, s.askErr)
	}
}

func (s *standing) noteCopy(holder authority.Holder, node string) {
	receiver := "node " + node
	if node == pki.Shared {
		receiver = "every node"
	}
	s.notes.Notef("next: copy %s to %s, over the files in its settings tls.cert and tls.key; it needs no restart", s.filesToCopy(holder), receiver)
}

// noteBacklog names the members that lack the directory's files, and prints the steps that remain.
func (s *standing) noteBacklog() {
	backlog := s.Backlog()
	outdated := slices.Concat(backlog.Certificate, backlog.Key)
	for _, m := range backlog.Unknown {
		s.notes.Notef("note: node %s does not answer, so it may lack the files in %s", m.Node, s.Dir)
	}
	for _, m := range outdated {
		s.notes.Notef("node %s still serves %s, which expires at %s", m.Node, m.Certificates.Serial, phrase.TimeText(m.Certificates.NotAfter))
	}
	for _, m := range backlog.Bundle {
		s.notes.Notef("node %s still trusts other roots than those in %s", m.Node, authority.BundleFile(s.Dir))
	}
	switch {
	case len(outdated)+len(backlog.Bundle) == 0:
	case s.IsRotating():
		s.next("finish the rotation of the authority", s.command("rotate"))
	case s.Automatic():
		s.next("publish the bundle", s.command("auto on"))
	case s.runsOnKubernetes():
		s.noteSecret()
	default:
		s.noteDelivery(&backlog)
	}
}

func (s *standing) noteDelivery(backlog *authority.Backlog) {
	for _, m := range backlog.Key {
		s.noteCopy(s.HolderFor(m), m.Node)
	}
	if len(backlog.Key) > 0 {
		s.next("see that the nodes have loaded the copies", "tidal certs reload "+s.clusterFlags())
	}
	if backlog.DropsRoot {
		s.next("deliver the bundle, which locks out the clients of the roots that it lacks", s.command("renew --force"))
	} else if len(backlog.Certificate)+len(backlog.Bundle) > 0 {
		s.next("deliver the files to the nodes", s.command("renew"))
	}
}

// noteFormer lists certificates that have been replaced but are still valid. If one permits more
// than its replacement, for example through a former key or role, it also prints how to revoke it.
func (s *standing) noteFormer(all []authority.Former) {
	validity := "is still valid"
	if !s.Answered() && !s.isOtherSystem() {
		validity += ", unless the cluster has revoked it,"
	}

	var harmless []string
	var holders []authority.Holder
	purposes := map[authority.Holder]string{}
	// Begin with the newest, because only the first few harmless certificates are printed.
	for _, former := range slices.Backward(all) {
		holder := former.Holder()
		if former.Risk == "" {
			harmless = append(harmless, shortSerial(former.Serial)+" of "+holder.String())
			continue
		}
		which, purpose := s.wordsFor(&former)
		s.notes.Notef("warning: the %s certificate %s of %s %s until %s: %s", which, former.Serial, holder, validity, phrase.TimeText(former.NotAfter), former.Risk)
		if !slices.Contains(holders, holder) {
			holders = append(holders, holder)
			purposes[holder] = purpose
		}
	}

	if len(harmless) > 0 {
		s.notes.Notef("note: earlier certificates of the same keys stay valid until they expire: %s", phrase.FirstFew(harmless))
	}
	if s.isOtherSystem() && len(holders) > 0 {
		s.next("this system does not know tidal's revocations, so only a new authority ends them sooner", s.command("rotate"))
		return
	}
	for _, holder := range holders {
		s.next(purposes[holder]+", which cannot be undone", s.command("revoke "+holderArgument(holder)+" --replaced"))
	}
}

// wordsFor returns the wording for noteFormer's warning about a certificate. adjective describes
// the certificate, and purpose introduces the command that revokes it.
func (s *standing) wordsFor(former *authority.Former) (adjective, purpose string) {
	switch {
	case s.HasRecordedRevocation(former.Key):
		return "revoked", "repeat the revocation"
	case s.IgnoresFiles(former.Holder()):
		return "unused", "revoke the unused files"
	}
	return "replaced", "once the new files are in use, revoke the replaced ones"
}

// noteStillAccepted prints the certificates, enrolled keys and tokens of holder that the cluster
// still accepts, for example after others were revoked.
func (s *standing) noteStillAccepted(holder authority.Holder) {
	var left []string
	for _, certificate := range s.Valid(holder) {
		left = append(left, "certificate "+certificate.Serial)
	}
	for _, entry := range enrolmentsOf(s.Inventory, holder) {
		left = append(left, "enrolled key or token "+shortSerial(entry.ID))
	}
	if len(left) > 0 && s.Answered() {
		s.notes.Notef("note: the cluster still accepts %s with %s; `%s` revokes them all, permanently",
			holder, strings.Join(left, ", "), s.command("revoke "+holderArgument(holder)))
	}
}

// noteOwnStanding compares the selected cluster with its certificate directory, if it has one, and
// passes the result to note. Commands call it after their change has succeeded, so it only prints a
// warning if the comparison fails.
func (a *app) noteOwnStanding(c *cli.Context, note func(*standing)) {
	target, _ := a.Target(c) // The error is ignored, because the command has already connected to this target.
	a.noteStanding(c, target, authority.DirectoryOf(target), note)
}

// noteStanding is like noteOwnStanding, for a given cluster and directory.
func (a *app) noteStanding(c *cli.Context, target contexts.Target, dir string, note func(*standing)) {
	if target.CA == "" && !target.IsGeneric() {
		return // A plaintext cluster has no certificates.
	}
	s, err := a.standingIn(c.Context, target, dir)
	if err != nil {
		a.Notef("warning: the certificates in %s cannot be compared with the cluster: %v", dir, err)
		return
	}
	note(s)
}

// noteRisky warns of each replaced certificate that is still valid and permits more than its
// successor.
func (s *standing) noteRisky() {
	s.noteFormer(slices.DeleteFunc(s.Former(), func(former authority.Former) bool { return former.Risk == "" }))
}
