package certs

import (
	"context"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/console"
	"tidal/node/api"
	"tidal/node/client"
	"tidal/node/kit/fault"
	"tidal/node/kit/sleep"
	"tidal/pki"
	"tidal/pki/certrules"
	"tidal/roll/certs/authority"
	"tidal/roll/impact"
)

func isFile(path string) bool {
	info, err := os.Stat(path)
	return err == nil && !info.IsDir()
}

// parseHolder reads CLIENT, client/CLIENT or node/ID.
func parseHolder(argument string) (authority.Holder, bool) {
	if node, isNode := strings.CutPrefix(argument, "node/"); isNode {
		return authority.NodeHolder(node), node == pki.Shared || api.CheckNode(node) == nil
	}
	name := strings.TrimPrefix(argument, "client/")
	return authority.Holder{Kind: "client", Name: name}, api.CheckClient(name) == nil
}

// holderArgument returns the argument of `certs revoke` that selects a node or client. A client
// gets the prefix client/ only if its name could be mistaken for a file or a serial number.
func holderArgument(holder authority.Holder) string {
	if holder.IsNode() || isFile(holder.Name) || len(holder.Name) >= api.MinSerial-droppedZeros {
		return holder.Kind + "/" + holder.Name
	}
	return holder.Name
}

// enrolmentsOf returns the enrolled keys and unused tokens of a node or client.
func enrolmentsOf(inventory *authority.Inventory, holder authority.Holder) []api.Enrolment {
	return slices.DeleteFunc(slices.Clone(inventory.Registry.Enrolled), func(e api.Enrolment) bool {
		return authority.HolderOf(e.Identity) != holder
	})
}

// holderRevocation revokes the certificates of one node or client: all, or only the replaced ones.
type holderRevocation struct {
	*standing

	cl           *client.Client
	holder       authority.Holder
	onlyReplaced bool

	revocations []api.Revocation
	enrolments  []api.Enrolment
}

// revokeHolder implements `certs revoke` for the name of a node or client. It returns errUnknown if
// nothing is known of that name.
func (a *app) revokeHolder(c *cli.Context, opts *revokeOptions, holder authority.Holder, errUnknown error) error {
	target, err := a.Target(c)
	if err != nil {
		return err
	}
	if target.CA == "" {
		return errUnknown
	}

	dir, err := renewingDir(opts.dir, "", target)
	if err != nil {
		return err
	}
	inventory, err := authority.ReadInventory(dir)
	if err != nil {
		return err
	}

	cl, err := a.ConnectToChange(c)
	if err != nil {
		return err
	}
	defer cl.Close()
	if err = inventory.Ask(c.Context, cl); err != nil {
		return err
	}

	r := holderRevocation{
		standing:     &standing{Inventory: inventory, notes: a, target: target},
		cl:           cl,
		holder:       holder,
		onlyReplaced: opts.replaced,
	}
	if dir == "" && (r.onlyReplaced || !opts.force) {
		return fault.WithHint(fault.WithCode(fault.Config, fmt.Errorf("%s is no file, and only the authority's directory knows all certificates of %s", c.Args().First(), holder)),
			"name it with --dir; without it, --force revokes those that are enrolled or that the nodes have seen")
	}
	r.choose(opts.reason, opts.serialOnly)
	if len(r.Valid(holder))+len(enrolmentsOf(inventory, holder)) == 0 && r.Current(holder).Serial == "" {
		return errUnknown
	}

	if err = a.approve(c, opts, &r); err != nil {
		return err
	}
	if err = r.commit(c.Context); err != nil {
		return err
	}
	return a.printRevoked(c, &r)
}

// choose fills in the certificates and enrolments to revoke.
func (r *holderRevocation) choose(reason string, serialOnly bool) {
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
		r.enrolments = enrolmentsOf(r.Inventory, r.holder)
	}
	for _, certificate := range chosen {
		revocation := api.Revocation{Serial: certificate.Serial, Reason: reason}
		if !serialOnly && !keptKeys[certificate.Key] {
			revocation.Key = certificate.Key
		}
		r.revocations = append(r.revocations, revocation)
	}
}

func (r *holderRevocation) covers(serial, key string) bool {
	isRevoked := slices.ContainsFunc(r.revocations, func(v api.Revocation) bool { return v.Covers(serial, key) })
	isForgotten := slices.ContainsFunc(r.enrolments, func(e api.Enrolment) bool { return e.Key != "" && e.Key == key })
	return isRevoked || isForgotten
}

// approve returns an error if the revocation would cut off this command or a node, unless --force
// is given. It then warns about the affected clients and, on a terminal, asks for confirmation.
func (a *app) approve(c *cli.Context, opts *revokeOptions, r *holderRevocation) error {
	if len(r.revocations)+len(r.enrolments) == 0 {
		return nil
	}
	if obstacle := r.obstacle(); obstacle != "" && !opts.force {
		return fault.WithHint(fault.WithCode(fault.Refused, fmt.Errorf("nothing was revoked: %s", obstacle)),
			"first put a new key into use, and then revoke with --replaced; --force revokes anyway")
	}
	for _, m := range r.Members {
		if m.Answered() && r.covers(m.Certificates.Serial, m.Certificates.Key) {
			impact.WarnOfStop(c.Context, a, r.cl, m.Node)
		}
	}
	for _, last := range api.LastHandshakes(authority.Statuses(r.Members)...) {
		if last.OfClient() && r.covers(last.Serial, last.Key) {
			a.Notef("warning: %s has connected with certificate %s, and is refused if it still uses it", authority.HolderOf(last.Identity), shortSerial(last.Serial))
		}
	}
	which := "All certificates"
	if r.onlyReplaced {
		which = "The replaced certificates"
	}
	return a.confirmPermanent(c, fmt.Sprintf("%s of %s will be revoked.", which, r.holder), r.holder.Name)
}

// obstacle explains how the revocation would cut off this command or a node. It returns "" if it
// would not.
func (r *holderRevocation) obstacle() string {
	if own, err := pki.ReadCert(r.target.Cert); err == nil && r.covers(pki.Serial(own), certrules.KeyOf(own)) {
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
func (r *holderRevocation) commit(ctx context.Context) error {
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
		revocation := &r.revocations[i]
		key := revocation.Key
		if level.Level < keyLevel {
			revocation.Key = ""
		}
		if err = r.submit(ctx, revocation); err != nil {
			return fmt.Errorf("revoke %s: %w", revocation.Serial, err)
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
func (r *holderRevocation) submit(ctx context.Context, revocation *api.Revocation) error {
	nodesHaveMovedOn := r.holder.IsNode() && r.obstacle() == ""
	deadline := time.Now().Add(revokeTimeout)
	for {
		err := r.cl.Revoke(ctx, *revocation)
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
func (r *holderRevocation) awaitEnforced(ctx context.Context) error {
	awaited, err := r.cl.Revoked(ctx)
	if err != nil {
		return fmt.Errorf("list the revoked certificates: %w", err)
	}
	awaited = append(awaited, r.committed()...)
	if len(awaited) == 0 {
		return nil
	}
	return awaitRefused(ctx, r.cl, awaited[len(awaited)-1])
}

// committed returns this run's revocations in the order in which commit stores them: first the
// enrolled keys, and then the certificates.
func (r *holderRevocation) committed() []api.Revocation {
	all := []api.Revocation{}
	for _, entry := range r.enrolments {
		if entry.Key != "" {
			all = append(all, api.Revocation{Key: entry.Key})
		}
	}
	return append(all, r.revocations...)
}

// keptFromElsewhere describes the holder's credentials that do not come from the certificate
// directory, such as enrolled keys. --replaced leaves them valid. They may be in use alongside the
// directory's certificate, so only the operator can decide whether to revoke them.
func (r *holderRevocation) keptFromElsewhere() []string {
	if !r.onlyReplaced {
		return nil
	}
	var kept []string
	for _, entry := range enrolmentsOf(r.Inventory, r.holder) {
		remedy := fmt.Sprintf("`tidal certs remove %.16s %s` ends it permanently", entry.ID, r.clusterFlags())
		if r.holder.IsNode() && entry.Key != "" {
			remedy = r.automaticRekeyAdvice()
		}
		kept = append(kept, fmt.Sprintf("the enrolled key or token %.16s as %s; %s", entry.ID, entry.Identity, remedy))
	}
	for _, certificate := range r.Valid(r.holder) {
		if _, isOwn := r.Find(certificate.Serial); !isOwn && !r.covers(certificate.Serial, certificate.Key) {
			kept = append(kept, fmt.Sprintf("a certificate as %s that was signed elsewhere; `%s` ends it permanently",
				certificate.Identity, r.command("revoke "+certificate.Serial)))
		}
	}
	return kept
}

func (a *app) printRevoked(c *cli.Context, r *holderRevocation) error {
	if r.Dir == "" {
		a.Notef("warning: a certificate of %s that no running node has seen stays valid", r.holder)
	}
	kept := r.keptFromElsewhere()
	for _, description := range kept {
		a.Notef("note: %s keeps %s", r.holder, description)
	}

	if console.Format(c) == console.FormatJSON {
		return a.WriteJSON(api.RevocationList{Revoked: r.committed()})
	}

	var lines []string
	for _, entry := range r.enrolments {
		lines = append(lines, fmt.Sprintf("the enrolled key or token %.16s is withdrawn", entry.ID))
	}
	for _, revocation := range r.revocations {
		lines = append(lines, refusalText(&revocation))
	}
	switch {
	case len(kept) > 0:
		lines = append(lines, r.holder.String()+" has no valid replaced certificate from "+r.Dir+", but keeps others")
	case r.onlyReplaced:
		lines = append(lines, r.holder.String()+" has no valid certificate with a former key, role or name")
	case r.Dir != "":
		lines = append(lines, r.holder.String()+" has no valid certificate left")
	}

	return a.WriteTextf("%s\n", strings.Join(lines, "\n"))
}

func refusalText(r *api.Revocation) string {
	if r.Key == "" {
		return r.Serial + " is refused by every live node"
	}
	return r.Serial + " is refused by every live node, and so is every other certificate of its key"
}
