package standing

import (
	"cmp"
	"slices"
	"strings"

	"tidal/node/kit/phrase"
	"tidal/node/kit/shelltext"
	"tidal/pki"
	"tidal/roll/certs/authority"
)

// NoteRisky warns of each replaced certificate that is still valid and permits more than its
// successor.
func (s *Standing) NoteRisky() {
	s.NoteFormer(slices.DeleteFunc(s.Former(), func(former authority.Former) bool { return former.Risk == "" }))
}

// NoteFormer says that replaced certificates are still valid. It lists those that permit more than
// their replacement, for example through a former key or role, and prints how to revoke them.
func (s *Standing) NoteFormer(all []authority.Former) {
	validity := "is still valid"
	if !s.Answered() && !s.Target.IsGeneric() {
		validity += ", unless the cluster has revoked it,"
	}

	hasHarmless := false
	var holders []authority.Holder
	purposes := map[authority.Holder]string{}
	for _, former := range slices.Backward(all) {
		holder := former.Holder()
		if former.Risk == "" {
			hasHarmless = true
			continue
		}
		which, purpose := s.wordsFor(&former)
		s.Notes.Notef("warning: the %s certificate %s of %s %s until %s: %s", which, former.Serial, holder, validity, phrase.TimeText(former.NotAfter), former.Risk)
		if !slices.Contains(holders, holder) {
			holders = append(holders, holder)
			purposes[holder] = purpose
		}
	}

	if hasHarmless {
		s.Notes.Notef("note: earlier certificates of the same keys stay valid until they expire")
	}
	if s.Target.IsGeneric() && len(holders) > 0 {
		s.next("this system does not know tidal's revocations, so only a new authority ends them sooner", s.Command("rotate"))
		return
	}
	for _, holder := range holders {
		s.next(purposes[holder]+", which cannot be undone", s.Command("revoke "+holder.Argument()+" --replaced"))
	}
}

// wordsFor returns the wording for NoteFormer's warning about a certificate. adjective describes
// the certificate, and purpose introduces the command that revokes it.
func (s *Standing) wordsFor(former *authority.Former) (adjective, purpose string) {
	switch {
	case s.HasRecordedRevocation(former.Key):
		return "revoked", "repeat the revocation"
	case s.IgnoresFiles(former.Holder()):
		return "unused", "revoke the unused files"
	}
	return "replaced", "once the new files are in use, revoke the replaced ones"
}

// NoteStillAccepted prints the certificates, enrolled keys and tokens of holder that the cluster
// still accepts, for example after others were revoked.
func (s *Standing) NoteStillAccepted(holder authority.Holder) {
	var left []string
	for _, certificate := range s.Valid(holder) {
		left = append(left, "certificate "+certificate.Serial)
	}
	for _, entry := range s.EnrolmentsOf(holder) {
		left = append(left, "enrolled key or token "+pki.ShortSerial(entry.ID))
	}
	if len(left) > 0 && s.Answered() {
		s.Notes.Notef("note: the cluster still accepts %s with %s; `%s` revokes them all, permanently",
			holder, strings.Join(left, ", "), s.Command("revoke "+holder.Argument()))
	}
}

// NoteOutlastsToken lists a client's existing credentials. They stay valid, although an operator
// may expect the new token to replace them.
func (s *Standing) NoteOutlastsToken(identity string) {
	holder := authority.HolderOf(identity)
	for _, certificate := range s.Valid(holder) {
		s.Notes.Notef("note: %s keeps its certificate in files; `%s` revokes it permanently", holder, s.Command("revoke "+certificate.Serial))
	}
	for _, entry := range s.EnrolmentsOf(holder) {
		if entry.Identity != identity {
			s.Notes.Notef("note: %s is also enrolled as %s; `tidal certs revoke %.16s %s` ends that permanently", holder, entry.Identity, entry.ID, authority.ClusterFlags(s.Target))
		}
	}
}

// NoteSharedKey names the command that shuts out a removed host, if the members share a key that it may have too.
func (s *Standing) NoteSharedKey() {
	servesShared := func(m *authority.Member) bool { return m.Answered() && m.Folder() == pki.Shared }
	if !slices.ContainsFunc(s.Members, servesShared) {
		return
	}

	s.Notes.Notef("warning: a removed host that has the shared key can still act as any node. "+
		"`tidal certs renew node/%s --rekey --dir %s` makes a new key, and prints the steps that revoke this one", pki.Shared, shelltext.Quote(cmp.Or(s.Dir, "DIR")))
}
