package audit

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"tidal/node/api"
	"tidal/node/kit/fault"
	"tidal/node/kit/phrase"
	"tidal/node/rules/finding"
	"tidal/pki"
	"tidal/roll/certs/authority"
	"tidal/roll/certs/delivery"
	"tidal/roll/certs/standing"
)

// Report is the result of Run.
type Report struct {
	Certificates []Entry               `json:"certificates"`
	Handshakes   []authority.Handshake `json:"handshakes,omitempty"`
	Renewals     []Renewal             `json:"renewals,omitempty"`
	Findings     []pki.Finding         `json:"findings,omitempty"`
	Names        []Coverage            `json:"names,omitempty"`
	Replaced     []authority.Former    `json:"replaced,omitempty"`

	standings  []*standing.Standing // of the directories that are checked as a whole
	members    []*authority.Member
	revoked    []api.Revocation
	dueClients []string
	// unready describes the refused clients, the unusable or outdated files of nodes, and the nodes that cannot tell.
	unready []string
	// own holds the credentials with which this command has connected to the nodes. It is nil if
	// only files were checked.
	own *pki.Keypair
}

// Entry is a checked certificate, from a file or from a server.
type Entry struct {
	pki.Entry

	// Served is set if the certificate comes from a server, whose address is in Path.
	Served bool `json:"served,omitempty"`
	// Stale is set if the node serves a different certificate than its file holds.
	Stale bool `json:"stale,omitempty"`
	// Silent is set if the server did not answer, so that the certificate and its State are unknown.
	Silent bool `json:"silent,omitempty"`

	Unused      bool `json:"unused,omitempty"`      // no running node serves this file
	Undelivered bool `json:"undelivered,omitempty"` // a running node should serve this file, and does not

	IsUnusable bool `json:"-"` // The file on a node is missing, or is a link.
}

func (e *Entry) isUsable() bool { return e.State == pki.StateOK || e.State == pki.StateDue }

// Renewal is the state of a node's automatic certificate.
type Renewal struct {
	Node string `json:"node"`

	api.RenewalStatus
}

// addUnready adds the causes that the report does not have yet.
func (r *Report) addUnready(causes ...string) {
	for _, cause := range causes {
		if !slices.Contains(r.unready, cause) {
			r.unready = append(r.unready, cause)
		}
	}
}

// HandshakeState returns the current state of the certificate that was used in the past handshake
// h: revoked, expired, untrusted, due or ok.
func (r *Report) HandshakeState(h *authority.Handshake) string {
	trustsItsRoot := func(m *authority.Member) bool { return m.Answered() && m.Trusts(h.Root) }
	switch now := time.Now(); {
	case authority.IsRevoked(&pki.Entry{Serial: h.Serial, Key: h.Key}, r.revoked):
		return string(pki.StateRevoked)
	case now.After(h.NotAfter):
		return string(pki.StateExpired)
	case !slices.ContainsFunc(r.members, trustsItsRoot):
		return "untrusted"
	case now.After(h.DueAt):
		return string(pki.StateDue)
	}
	return string(pki.StateOK)
}

// Conclude prints the notes that follow the tables of a report. It returns the worst problem as an error with an exit
// code, or nil.
func (r *Report) Conclude(notes phrase.Notes) error {
	for _, f := range r.Findings {
		notes.Notef("warning: %s: %s", f.Where, findingText(f))
	}
	for _, n := range r.Names {
		notes.Notef("%s: %s", n.Where, n.Detail)
	}
	for _, s := range r.standings {
		noteChecked(s)
		r.addUnready(doubts(s)...)
	}

	dueClients := fault.WithHint(degraded(r.dueClients), "renew these certificates, and have the clients load them")
	verdict := cmp.Or(namesVerdict(r.Names), Verdict(r.Certificates), renewalsVerdict(r.Renewals), dueClients)
	if verdict == nil {
		return degraded(r.unready)
	}
	for _, cause := range r.unready {
		notes.Notef("warning: %s", cause)
	}
	return verdict
}

// degraded returns an error with a line for each problem, or nil if there is none.
func degraded(problems []string) error {
	if len(problems) == 0 {
		return nil
	}
	return fault.WithCode(fault.Degraded, errors.New(strings.Join(problems, "\n")))
}

func findingText(f pki.Finding) string {
	if f.Fix == "" {
		return f.What
	}
	return f.What + "; " + f.Fix
}

// noteChecked prints what `certs check` has learned about a directory as a whole.
func noteChecked(s *standing.Standing) {
	switch {
	case s.Target.IsGeneric():
		s.Notes.Notef("note: only the files were checked; `tidal certs check %s` asks the nodes", authority.ClusterFlags(s.Target))
	case !s.HasCluster():
		s.Notes.Notef("note: no context uses the authority in %s, so only its files were checked", s.Dir)
	}
	s.NoteBacklog()
	s.NoteFormer(s.Former())
}

// doubts returns the reasons why a node of the directory's cluster may lack its files, or may not start with them.
func doubts(s *standing.Standing) []string {
	if s.AskErr != nil {
		return []string{fmt.Sprintf("the files of the nodes are unknown, because cluster %s could not be asked", s.Target)}
	}

	reasons := findingTexts(finding.CertFiles, authority.Statuses(s.Members))
	backlog := s.Backlog()
	for _, m := range backlog.Unknown {
		reasons = append(reasons, "the files of node "+m.Node+" are unknown, because it does not answer")
	}
	if s.IsRotating() {
		return reasons // The rotation decides when a node gets its files.
	}

	for _, m := range slices.Concat(backlog.Certificate, backlog.Key, backlog.Bundle) {
		reasons = append(reasons, "node "+m.Node+" lacks its newest files from "+s.Dir)
	}
	return reasons
}

// Verdict summarizes the problems of the entries as an error with an exit code, or returns nil.
func Verdict(all []Entry) error {
	entries := make([]pki.Entry, 0, len(all))
	counts := map[pki.State]int{}
	var served, stale, silent, undelivered, unusable int
	for _, e := range all {
		entries = append(entries, e.Entry)
		counts[e.State]++
		if e.Served {
			served++
		}
		if e.Stale {
			stale++
		}
		if e.Undelivered {
			undelivered++
		}
		if e.Silent {
			silent++
		}
		if e.IsUnusable {
			unusable++
		}
	}

	var parts []string
	for _, s := range []pki.State{pki.StateBroken, pki.StateRevoked, pki.StateExpired, pki.StateEarly, pki.StateDue, delivery.StateNotConfirmed} {
		if n := counts[s]; n > 0 {
			parts = append(parts, fmt.Sprintf("%d %s", n, s))
		}
	}
	if stale > 0 {
		parts = append(parts, fmt.Sprintf("%d served from an older file", stale))
	} else if undelivered > 0 {
		parts = append(parts, fmt.Sprintf("%d not delivered to the nodes", undelivered))
	}
	if silent > 0 {
		parts = append(parts, fmt.Sprintf("%d not known, since the server does not answer", silent))
	}
	if unusable > 0 {
		parts = append(parts, fmt.Sprintf("%d in files that tidal cannot renew", unusable))
	}
	if len(parts) == 0 {
		return nil
	}

	err := errors.New("certificates: " + strings.Join(parts, ", "))
	switch worst := pki.Worst(entries); {
	case worst != pki.StateOK && worst != pki.StateDue:
		return fault.WithCode(fault.Failed, err)
	case served > 0 && silent == served:
		return fault.WithCode(fault.Unreachable, err)
	case worst == pki.StateDue:
		err = fault.WithHint(err, "tidal certs renew --cluster NAME renews and delivers the files that are due, and tidal certs enrol --dir DIR an automatic certificate")
	}
	return fault.WithCode(fault.Degraded, err)
}

// VerdictOfDelivered is Verdict for the certificates of another system.
func VerdictOfDelivered(all []*delivery.Checked) error {
	var entries []Entry
	for _, checked := range all {
		entries = append(entries, Entry{
			Entry:  checked.Entry,
			Served: checked.Kind == delivery.KindServed || checked.Silent,
			Stale:  checked.Stale,
			Silent: checked.Silent && !checked.IsUnusable,

			IsUnusable: checked.IsUnusable,
		})
	}
	return Verdict(entries)
}

func renewalsVerdict(all []Renewal) error {
	var nodes []*api.LocalStatus
	for _, r := range all {
		nodes = append(nodes, &api.LocalStatus{Node: r.Node, Renewal: &r.RenewalStatus})
	}
	return degraded(findingTexts(finding.Renewal, nodes))
}

// findingTexts derives findings from the nodes' local statuses, and returns the texts of those that
// have the given kind.
func findingTexts(kind string, nodes []*api.LocalStatus) []string {
	overview := api.Overview{At: time.Now()}
	for _, n := range nodes {
		overview.Members = append(overview.Members, api.MemberView{Member: api.Member{Node: n.Node}, Local: n})
	}
	var texts []string
	for _, f := range overview.Findings() {
		if f.Kind == kind {
			texts = append(texts, f.Text)
		}
	}
	return texts
}
