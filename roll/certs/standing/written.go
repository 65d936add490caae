package standing

import (
	"fmt"
	"regexp"
	"slices"
	"strings"

	"tidal/node/kit/files"
	"tidal/node/kit/phrase"
	"tidal/node/kit/shelltext"
	"tidal/pki"
	"tidal/roll/certs/authority"
)

// Written is the report of a command that has signed certificates, with what the cluster still lacks.
type Written struct {
	pki.Report

	Unconfirmed []string           `json:"unconfirmed,omitempty"` // new files that are not known to be in use
	Replaced    []authority.Former `json:"replaced,omitempty"`

	// Shown is the report for a table, in which a new file with a revoked key has the state "revoked". Scripts rely on
	// the original states in the JSON output.
	Shown pki.Report `json:"-"`

	holders []authority.Holder // They have got a new file.
}

// Assess finds out which of the files that a command has written are in use, and which certificates they replace.
func (s *Standing) Assess(report pki.Report) Written {
	written := Written{Report: report, Shown: report}
	written.Shown.Files = slices.Clone(report.Files)

	for i, file := range report.Files {
		holder := authority.Holder{Kind: file.Kind, Name: file.Name}
		isNew := file.State == "made" || file.State == "renewed"
		if file.Name == "" || !isNew {
			continue
		}
		written.holders = append(written.holders, holder)
		if s.Refuses(file.Serial, s.Current(holder).Key) {
			written.Shown.Files[i].State = string(pki.StateRevoked)
		} else if s.isInUse(holder) {
			continue
		}
		written.Unconfirmed = append(written.Unconfirmed, file.Path)
	}

	concernsNodes := slices.ContainsFunc(written.holders, authority.Holder.IsNode)
	written.Replaced = slices.DeleteFunc(s.Former(), func(former authority.Former) bool {
		isShared := former.Holder().Name == pki.Shared
		isConcerned := slices.Contains(written.holders, former.Holder()) || (isShared && concernsNodes)
		return !isConcerned
	})
	return written
}

// isInUse reports whether a node or client is known to use its current certificate. A shared
// certificate must be in use on all nodes that share it. For a client, this is known only if the
// cluster's context points to the client's file.
func (s *Standing) isInUse(holder authority.Holder) bool {
	if !holder.IsNode() {
		return files.AreSame(s.FilesOf(holder).Cert, s.Target.Cert)
	}
	serial := s.Current(holder).Serial
	lacksIt := func(m *authority.Member) bool {
		return s.HolderFor(m) == holder && (!m.Answered() || m.Certificates.Serial != serial)
	}
	return s.Serves(serial) && !slices.ContainsFunc(s.Members, lacksIt)
}

// Usage says whether a node or client uses its file. It is a cell of the column IN USE.
type Usage string

const (
	usageYes     Usage = "yes"
	usageNo      Usage = "no"
	usageUnknown Usage = "unknown"
)

// UsageColumn returns the cells of the column IN USE, or nil if the report has no renewed file. The
// state "renewed" speaks only of the file, because scripts copy the files that have it.
func (s *Standing) UsageColumn(report pki.Report) []Usage {
	isRenewed := func(file pki.Result) bool { return file.State == "renewed" }
	if !slices.ContainsFunc(report.Files, isRenewed) {
		return nil
	}

	cells := make([]Usage, len(report.Files))
	for i, file := range report.Files {
		belongsToNodeOrClient := file.Kind == "node" || file.Kind == "client"
		if belongsToNodeOrClient {
			cells[i] = s.usageOf(authority.Holder{Kind: file.Kind, Name: file.Name})
		}
	}
	return cells
}

// usageOf says no only if a node has answered with another certificate.
func (s *Standing) usageOf(holder authority.Holder) Usage {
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

// ReplacesAnother reports whether a new certificate replaces one that its node or client may still
// be using.
func (s *Standing) ReplacesAnother(file *pki.Result) bool {
	holder := authority.Holder{Kind: file.Kind, Name: file.Name}
	if file.State == "made" {
		return len(s.Valid(holder)) > 1 || s.SupersedesShared(holder)
	}
	return file.State == "renewed"
}

// NoteClientFiles tells the user which of the files in a report must be copied to their clients.
func (s *Standing) NoteClientFiles(report pki.Report) {
	for _, file := range report.Files {
		holder := authority.Holder{Kind: file.Kind, Name: file.Name}
		if file.Kind == "client" && s.ReplacesAnother(&file) && !s.isInUse(holder) {
			s.Notes.Notef("next: copy %s to %s, which uses its former files until then", s.filesToCopy(holder), holder)
		}
	}
}

// filesToCopy returns the paths of a node's or client's certificate and key, for a message. It
// leaves out a key that is not in the directory, for example because it was generated on the
// machine that uses it.
func (s *Standing) filesToCopy(holder authority.Holder) string {
	paths := s.FilesOf(holder)
	if !files.IsFile(paths.Key) {
		return paths.Cert
	}
	return paths.Cert + " and " + paths.Key
}

// NoteWritten tells the user how the nodes get their new files, and which replaced certificates stay valid.
func (s *Standing) NoteWritten(written *Written) {
	s.noteNodeFiles(written.Shown, written.holders)
	s.NoteFormer(written.Replaced)
}

// otherAuthorityAdvice is for a cluster of another system whose certificates may not be tidal's.
const otherAuthorityAdvice = "If its certificates come from another authority, keep that with the recipe's key tls.sign, or replace it by a rotation, " +
	"as in docs/systems/reference/certificates.md#move-from-another-authority"

// noteNodeFiles tells the user how to get the report's node certificates onto the nodes.
func (s *Standing) noteNodeFiles(report pki.Report, written []authority.Holder) {
	if !slices.ContainsFunc(report.Files, func(file pki.Result) bool { return file.Kind == "node" }) {
		return
	}
	switch {
	case s.Target.IsGeneric() && !TrustsAuthority(s.Target, s.Dir):
		s.Notes.Notef("note: no node was changed, and the recipe of cluster %s does not trust this authority yet. %s",
			s.Target.Name, otherAuthorityAdvice)
	case s.Target.IsGeneric():
		s.next("no node was changed; install the certificates on the nodes", s.Command("renew"))
	case s.Automatic():
		if slices.ContainsFunc(written, authority.Holder.IsNode) {
			s.Notes.Notef("note: the nodes renew their certificates by themselves, keep their keys, and do not use the files in %s; %s",
				s.Dir, s.AutomaticRekeyAdvice())
		}
	case s.Answered():
		s.NoteBacklog()
	default:
		s.NoteSilence()
		for _, file := range report.Files {
			if file.Kind == "node" && s.ReplacesAnother(&file) {
				s.noteCopy(authority.NodeHolder(file.Name), file.Name)
			}
		}
	}
}

// AutomaticRekeyAdvice says how nodes with automatic certificates get new keys.
func (s *Standing) AutomaticRekeyAdvice() string {
	return "`" + s.Command("rotate --rekey") + "` replaces the keys of all nodes, and the authority"
}

// NoteSilence tells the user if the cluster could not be asked.
func (s *Standing) NoteSilence() {
	if s.AskErr != nil {
		s.Notes.Notef("note: cluster %s could not be asked, so its nodes may use other certificates: %v", s.Target, s.AskErr)
	}
}

func (s *Standing) noteCopy(holder authority.Holder, node string) {
	receiver := "node " + node
	if node == pki.Shared {
		receiver = "every node"
	}
	s.Notes.Notef("next: copy %s to %s, over the files in its settings tls.cert and tls.key; it needs no restart", s.filesToCopy(holder), receiver)
}

// NoteBacklog names the members that lack the directory's files, and prints the steps that remain.
func (s *Standing) NoteBacklog() {
	backlog := s.Backlog()
	outdated := slices.Concat(backlog.Certificate, backlog.Key)
	for _, m := range backlog.Unknown {
		s.Notes.Notef("note: node %s does not answer, so it may lack the files in %s", m.Node, s.Dir)
	}
	for _, m := range outdated {
		s.Notes.Notef("node %s still serves %s, which expires at %s", m.Node, m.Certificates.Serial, phrase.TimeText(m.Certificates.NotAfter))
	}
	for _, m := range backlog.Bundle {
		s.Notes.Notef("node %s still trusts other roots than those in %s", m.Node, authority.BundleFile(s.Dir))
	}
	switch {
	case len(outdated)+len(backlog.Bundle) == 0:
	case s.IsRotating():
		s.next("finish the rotation of the authority", s.Command("rotate"))
	case s.Automatic():
		s.next("publish the bundle", s.Command("auto on"))
	case s.runsOnKubernetes():
		s.noteSecret()
	default:
		s.noteDelivery(&backlog)
	}
}

func (s *Standing) noteDelivery(backlog *authority.Backlog) {
	for _, m := range backlog.Key {
		if install := s.reinstallCommand(m); install != "" {
			s.next("give node "+m.Node+" its new key; it needs no restart", install)
		} else {
			s.noteCopy(s.HolderFor(m), m.Node)
		}
	}
	if len(backlog.Key) > 0 {
		s.next("see that the nodes have loaded the copies", "tidal certs reload "+authority.ClusterFlags(s.Target))
	}
	if backlog.DropsRoot {
		s.next("deliver the bundle, which locks out the clients of the roots that it lacks", s.Command("renew --force"))
	} else if len(backlog.Certificate)+len(backlog.Bundle) > 0 {
		s.next("deliver the files to the nodes", s.Command("renew"))
	}
}

// podAddress extracts the StatefulSet and the namespace from a pod's URL. For
// https://tidal-0.tidal-peers.prod.svc:8433, they are tidal and prod.
var podAddress = regexp.MustCompile(`//([a-z0-9-]+)-\d+\.[a-z0-9-]+\.([a-z0-9-]+)\.svc[.:]`)

// runsOnKubernetes reports whether the nodes are pods, which get their files from a Secret.
func (s *Standing) runsOnKubernetes() bool {
	isPod := func(m *authority.Member) bool {
		return strings.Contains(m.Address, ".svc.") || strings.Contains(m.Address, ".svc:")
	}
	return s.Target.KubeContext != "" || slices.ContainsFunc(s.Members, isPod)
}

// noteSecret prints the command that updates the pods' Secret with the directory's files. The
// command names the kubectl context if it is known, because kubectl's current context may belong to
// another Kubernetes cluster.
func (s *Standing) noteSecret() {
	secret := "SECRET"
	namespace := "NAMESPACE"
	for _, m := range s.Members {
		if parts := podAddress.FindStringSubmatch(m.Address); parts != nil {
			secret = parts[1] + "-tls" // `certs gen` proposes this name.
			namespace = parts[2]
		}
	}
	kubectl := "kubectl"
	if s.Target.KubeContext != "" {
		kubectl += " --context " + shelltext.Quote(s.Target.KubeContext)
	}
	s.next("update the Secret of the pods, with your own name for it if that differs",
		fmt.Sprintf("tidal certs export k8s %s --dir %s --namespace %s | %s apply -f -", secret, shelltext.Quote(s.Dir), namespace, kubectl))
}
