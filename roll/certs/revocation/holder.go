package revocation

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"tidal/node/api"
	"tidal/node/client"
	"tidal/node/kit/fault"
	"tidal/node/kit/phrase"
	"tidal/node/kit/sleep"
	"tidal/pki"
	"tidal/pki/certrules"
	"tidal/roll/certs/authority"
	"tidal/roll/certs/standing"
	"tidal/roll/contexts"
	"tidal/roll/impact"
)

// ErrUnknownHolder is the error for a name of which neither the directory nor the cluster knows anything.
var ErrUnknownHolder = errors.New("no such node or client")

// Holder is the revocation of the certificates of one node or client: all, or only the replaced ones.
type Holder struct {
	*standing.Standing

	cl           *client.Client
	holder       authority.Holder
	onlyReplaced bool

	revocations []api.Revocation
	enrolments  []api.Enrolment
}

// OfHolder revokes the certificates, enrolled keys and tokens of a node or client, and waits until every live node refuses
// them. It calls connect once the directory of certificates has been read.
func OfHolder(ctx context.Context, request *Request, holder authority.Holder, connect func() (*client.Client, error)) (*Holder, error) {
	target := request.Target
	if target.CA == "" {
		return nil, ErrUnknownHolder
	}

	dir, err := renewingDir(request.Dir, "", target)
	if err != nil {
		return nil, err
	}
	inventory, err := authority.ReadInventory(dir)
	if err != nil {
		return nil, err
	}

	cl, err := connect()
	if err != nil {
		return nil, err
	}
	defer cl.Close()
	if err = inventory.Ask(ctx, cl); err != nil {
		return nil, err
	}

	r := &Holder{
		Standing:     &standing.Standing{Inventory: inventory, Notes: request.Operator, Target: target},
		cl:           cl,
		holder:       holder,
		onlyReplaced: request.OnlyReplaced,
	}

	if dir == "" && (r.onlyReplaced || !request.Force) {
		return nil, fault.WithHint(fault.WithCode(fault.Config, fmt.Errorf("%s is no file, and only the authority's directory knows all certificates of %s", request.Argument, holder)),
			"name it with --dir; without it, --force revokes those that are enrolled or that the nodes have seen")
	}

	r.choose(request.Reason, request.SerialOnly)
	if len(r.Valid(holder))+len(inventory.EnrolmentsOf(holder)) == 0 && r.Current(holder).Serial == "" {
		return nil, ErrUnknownHolder
	}

	if err = r.approve(ctx, request); err != nil {
		return nil, err
	}
	if err = r.commit(ctx); err != nil {
		return nil, err
	}
	r.noteKept()
	return r, nil
}

// choose fills in the certificates and enrolments to revoke.
func (r *Holder) choose(reason string, serialOnly bool) {
	chosen := r.Valid(r.holder)
	keptKeys := map[string]bool{}
	if r.onlyReplaced {
		risky := map[string]bool{}
		for _, former := range r.Former() {
			risky[former.Serial] = former.Risk != ""
		}
		chosen = slices.DeleteFunc(chosen, func(c authority.Issued) bool { return !risky[c.Serial] })
		// The current certificate may have the same key as a replaced one, for example if only the
		// role has changed. That key must then stay valid.
		current := r.Current(r.holder)
		keptKeys[current.Key] = !risky[current.Serial]
	} else {
		r.enrolments = r.EnrolmentsOf(r.holder)
	}

	for _, certificate := range chosen {
		revoked := api.Revocation{Serial: certificate.Serial, Reason: reason}
		if !serialOnly && !keptKeys[certificate.Key] {
			revoked.Key = certificate.Key
		}
		r.revocations = append(r.revocations, revoked)
	}
}

func (r *Holder) covers(serial, key string) bool {
	isRevoked := slices.ContainsFunc(r.revocations, func(v api.Revocation) bool { return v.Covers(serial, key) })
	isForgotten := slices.ContainsFunc(r.enrolments, func(e api.Enrolment) bool { return e.Key != "" && e.Key == key })
	return isRevoked || isForgotten
}

// approve returns an error if the revocation would cut off this command or a node, unless --force
// is given. It then warns about the affected clients and, on a terminal, asks for confirmation.
func (r *Holder) approve(ctx context.Context, request *Request) error {
	if len(r.revocations)+len(r.enrolments) == 0 {
		return nil
	}
	if obstacle := r.obstacle(); obstacle != "" && !request.Force {
		return fault.WithHint(fault.WithCode(fault.Refused, fmt.Errorf("nothing was revoked: %s", obstacle)),
			"first put a new key into use, and then revoke with --replaced; --force revokes anyway")
	}

	for _, m := range r.Members {
		if m.Answered() && r.covers(m.Certificates.Serial, m.Certificates.Key) {
			impact.WarnOfStop(ctx, r.Notes, r.cl, m.Node)
		}
	}
	if r.holder.IsNode() && len(KeysOf(r.enrolments)) > 0 {
		impact.WarnOfLastIssuer(ctx, r.Notes, r.cl, r.holder.Name)
	}
	if !r.holder.IsNode() && !r.onlyReplaced {
		impact.WarnOfRefusals(ctx, r.Notes, r.cl, func(t api.ClientTraffic) bool { return t.Client == r.holder.Name })
	}
	for _, last := range api.LastHandshakes(authority.Statuses(r.Members)...) {
		if last.OfClient() && r.covers(last.Serial, last.Key) {
			r.Notes.Notef("warning: %s has connected with certificate %s, and is refused if it still uses it", authority.HolderOf(last.Identity), pki.ShortSerial(last.Serial))
		}
	}

	which := "All certificates"
	if r.onlyReplaced {
		which = "The replaced certificates"
	}
	return request.Operator.ConfirmPermanent(fmt.Sprintf("%s of %s will be revoked.", which, r.holder), r.holder.Name)
}

// obstacle explains how the revocation would cut off this command or a node. It returns "" if it
// would not.
func (r *Holder) obstacle() string {
	if own, err := pki.ReadCert(r.Target.Cert); err == nil && r.covers(pki.Serial(own), certrules.KeyOf(own)) {
		return "this command uses one of the certificates, so the cluster would refuse you"
	}
	for _, m := range r.Members {
		if m.Answered() && r.covers(m.Certificates.Serial, m.Certificates.Key) {
			return "node " + m.Node + " is live and uses one of the certificates, so it would lose its peers"
		}
		mayHoldOne := r.holder == authority.NodeHolder(m.Node) || r.holder.Name == pki.Shared
		if !m.Answered() && mayHoldOne {
			return "node " + m.Node + " does not answer, and may return with one of the certificates"
		}
	}
	return ""
}

// commit stores the revocations, and waits until every live node enforces them.
func (r *Holder) commit(ctx context.Context) error {
	level, err := r.cl.Level(ctx)
	if err != nil {
		return fmt.Errorf("ask for the feature level: %w", err)
	}

	for _, entry := range r.enrolments {
		if err = r.cl.ForgetKey(ctx, entry.ID); err != nil {
			return fmt.Errorf("remove %.16s of %s: %w", entry.ID, r.holder, err)
		}
	}

	for i := range r.revocations {
		revoked := &r.revocations[i]

		// A cluster below keyLevel cannot store a revoked key. The directory records it anyway, and so never signs it
		// again.
		key := revoked.Key
		if level.Level < keyLevel {
			revoked.Key = ""
		}
		if err = r.submit(ctx, revoked); err != nil {
			return fmt.Errorf("revoke %s: %w", revoked.Serial, err)
		}
		if key == "" || r.Dir == "" {
			continue
		}
		if err = pki.RecordRevoked(ctx, r.Dir, []string{key}, time.Now()); err != nil {
			return fmt.Errorf("the revocation is committed, but %s has not recorded the key: %w", r.Dir, err)
		}
	}

	return r.awaitEnforced(ctx)
}

// submit commits one revocation. The cluster refuses to revoke a certificate that a node uses, and
// the metadata learns of a node's new certificate only a moment after the node has loaded it. So if
// the nodes already have their new certificates, submit retries after such a refusal.
func (r *Holder) submit(ctx context.Context, revoked *api.Revocation) error {
	nodesHaveMovedOn := r.holder.IsNode() && r.obstacle() == ""
	deadline := time.Now().Add(revokeTimeout)
	for {
		err := r.cl.Revoke(ctx, *revoked)
		if api.CodeOf(err) != api.CodeConflict || !nodesHaveMovedOn || time.Now().After(deadline) {
			return err
		}
		if !sleep.For(ctx, time.Second) {
			return ctx.Err()
		}
	}
}

// awaitEnforced waits until every live node enforces the revocations. Nodes apply them in order, so
// it is enough to wait for the last. If this run has revoked nothing, as when the command is
// repeated, it waits for the last one in the cluster's list.
func (r *Holder) awaitEnforced(ctx context.Context) error {
	awaited, err := r.cl.Revoked(ctx)
	if err != nil {
		return fmt.Errorf("list the revoked certificates: %w", err)
	}
	awaited = append(awaited, r.Committed()...)
	if len(awaited) == 0 {
		return nil
	}
	return awaitRefused(ctx, r.cl, awaited[len(awaited)-1])
}

// Committed returns this run's revocations in the order in which commit stores them: first the
// enrolled keys, and then the certificates.
func (r *Holder) Committed() []api.Revocation {
	return append(KeysOf(r.enrolments), r.revocations...)
}

// keptFromElsewhere describes the holder's credentials that do not come from the certificate
// directory, such as enrolled keys. --replaced leaves them valid. They may be in use alongside the
// directory's certificate, so only the operator can decide whether to revoke them.
func (r *Holder) keptFromElsewhere() []string {
	if !r.onlyReplaced {
		return nil
	}
	var kept []string
	for _, entry := range r.EnrolmentsOf(r.holder) {
		remedy := fmt.Sprintf("`tidal certs revoke %.16s %s` ends it permanently", entry.ID, authority.ClusterFlags(r.Target))
		if r.holder.IsNode() && entry.Key != "" {
			remedy = r.AutomaticRekeyAdvice()
		}
		kept = append(kept, fmt.Sprintf("the enrolled key or token %.16s as %s; %s", entry.ID, entry.Identity, remedy))
	}
	for _, certificate := range r.Valid(r.holder) {
		if _, isOwn := r.Find(certificate.Serial); !isOwn && !r.covers(certificate.Serial, certificate.Key) {
			kept = append(kept, fmt.Sprintf("a certificate as %s that was signed elsewhere; `%s` ends it permanently",
				certificate.Identity, r.Command("revoke "+certificate.Serial)))
		}
	}
	return kept
}

// noteKept names the credentials of the holder that may still be valid.
func (r *Holder) noteKept() {
	if r.Dir == "" {
		r.Notes.Notef("warning: a certificate of %s that no running node has seen stays valid", r.holder)
	}
	for _, description := range r.keptFromElsewhere() {
		r.Notes.Notef("note: %s keeps %s", r.holder, description)
	}
}

// Summary returns a line for each thing that was revoked, and one on what the holder has left.
func (r *Holder) Summary() []string {
	lines := EnrolmentSummary(r.enrolments)
	for _, revoked := range r.revocations {
		lines = append(lines, RefusalText(&revoked))
	}
	switch {
	case len(r.keptFromElsewhere()) > 0:
		lines = append(lines, r.holder.String()+" has no valid replaced certificate from "+r.Dir+", but keeps others")
	case r.onlyReplaced:
		lines = append(lines, r.holder.String()+" has no valid certificate with a former key, role or name")
	case r.Dir != "":
		lines = append(lines, r.holder.String()+" has no valid certificate left")
	}
	return lines
}

// ShutOutRemovedNodes revokes the certificates that removed nodes still have, and records the cluster's revocations in the
// authority's directory. The cluster itself revokes only the key that a node has last reported, and a node may have older
// keys, or may have left before its first report.
//
// formerMembers are those of the nodes that were members when the command began. The others are spared, because they may
// have got a new key since their removal, with which they are to join again.
func ShutOutRemovedNodes(ctx context.Context, notes phrase.Notes, target contexts.Target, nodes, formerMembers []string) error {
	if target.CA == "" {
		return nil // A plaintext cluster has no certificates.
	}
	dir := authority.DirectoryOf(target)

	for _, node := range formerMembers {
		if err := revokeRemovedNode(ctx, notes, target, dir, node); err != nil {
			return fault.WithHint(fmt.Errorf("node %s is removed, but may keep a valid certificate: %w", node, err),
				"`tidal certs revoke node/"+node+" "+authority.ClusterFlags(target)+"` revokes them all")
		}
	}
	Record(ctx, notes, target, "", "")

	standing.Note(ctx, notes, target, dir, func(s *standing.Standing) {
		for _, node := range nodes {
			s.NoteStillAccepted(authority.NodeHolder(node))
		}
		s.NoteSharedKey()
	})
	return nil
}

// revokeRemovedNode revokes the valid certificates of a removed node, unless a member depends on one of them.
func revokeRemovedNode(ctx context.Context, notes phrase.Notes, target contexts.Target, dir, node string) error {
	s, err := standing.Compare(ctx, notes, target, dir)
	if err != nil {
		return err
	}
	if s.AskErr != nil {
		return s.AskErr
	}
	cl, err := target.Connect()
	if err != nil {
		return err
	}
	defer cl.Close()

	r := Holder{Standing: s, cl: cl, holder: authority.NodeHolder(node)}
	r.choose("key of node "+node+": removed from the cluster", false)
	r.enrolments = nil // The removal has withdrawn the node's own, so one that remains is its successor's.
	if len(r.revocations) == 0 || r.obstacle() != "" {
		return nil
	}
	return r.commit(ctx)
}

// NoteUnfinishedRemoval tells the user what remains to be done about the keys of nodes that are still leaving.
func NoteUnfinishedRemoval(ctx context.Context, notes phrase.Notes, target contexts.Target) {
	standing.Note(ctx, notes, target, authority.DirectoryOf(target), func(s *standing.Standing) {
		if s.Dir != "" {
			s.Notes.Notef("next: repeat this command without --no-wait, which records the revoked keys in %s for a restore", s.Dir)
		}
		s.NoteSharedKey()
	})
}
