package certs

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/shell"
	"tidal/node/api"
	"tidal/node/client"
	"tidal/pki"
)

// followTimeout is the default wait for the nodes to follow a new trust record.
const followTimeout = 2 * time.Minute

func followTimeoutFlag() cli.Flag {
	return shell.TimeoutFlag("time limit for the nodes to follow", followTimeout)
}

func (a *app) autoCommand() *cli.Command {
	return &cli.Command{
		Name:  "auto",
		Usage: "let a cluster issue and renew its certificates",
		Subcommands: []*cli.Command{{
			Name:      "on",
			Usage:     "change a running cluster from files to automatic certificates",
			UsageText: "tidal certs auto on --dir DIR [--cluster NAME] [--life 30d] [--issuer NODE]",
			Description: "Some nodes create issuer keys, which the root in DIR certifies. Each node keeps its key and its names, and renews its\n" +
				"certificate by itself from then on. No request is refused, and clients with files keep working. Run it again to change\n" +
				"the lifetime, or to publish a changed bundle.crt.",
			Flags: append(shell.ConnectFlags(), dirFlag(), lifeFlag("30d, or as before"), followTimeoutFlag(),
				&cli.StringSliceFlag{Name: "issuer", Usage: "make `NODE` an issuer (may be repeated)", DefaultText: "the voters of the metadata"}),
			Action: inDir(a.autoOn),
		}},
	}
}

// conversion holds the options of `certs auto on`. Zero values select the defaults.
type conversion struct {
	life    time.Duration
	issuers []string
	timeout time.Duration
}

func (a *app) autoOn(c *cli.Context, dir string) error {
	if _, err := shell.Args(c); err != nil {
		return err
	}
	life, err := lifeOf(c)
	if err != nil {
		return err
	}
	cl, err := a.ConnectToChange(c)
	if err != nil {
		return err
	}
	defer cl.Close()
	if err = a.convert(c.Context, cl, dir, conversion{life, c.StringSlice("issuer"), shell.Timeout(c)}); err != nil {
		return err
	}
	a.Notef("clients with files keep them until they expire; `tidal certs token client NAME=ROLE` gives one a certificate that renews itself")
	return nil
}

// AutoOn makes the certificates of a running cluster automatic, with the root in dir. It returns once every live node
// uses one, and is idempotent.
func AutoOn(ctx context.Context, sh shell.App, cl *client.Client, dir string) error {
	return (&app{sh}).convert(ctx, cl, dir, conversion{timeout: followTimeout})
}

func (a *app) convert(ctx context.Context, cl *client.Client, dir string, o conversion) error {
	if _, err := pki.OpenRoot(dir, ""); err != nil { // before any node creates a key
		return err
	}
	all, err := askMembers(ctx, cl)
	if err == nil {
		err = refuseOtherAuthority(dir, all)
	}
	if err != nil {
		return err
	}
	s, err := cl.FreshStatus(ctx)
	if err != nil {
		return fmt.Errorf("ask for the members: %w", err)
	}
	d, err := draftTrust(ctx, cl, dir)
	if err != nil {
		return err
	}
	rotation, err := cl.Rotation(ctx)
	if err != nil {
		return fmt.Errorf("get the state of the rotation: %w", err)
	}
	if rotation.Active() {
		return shell.WithHint(shell.WithCode(shell.ExitRefused, errors.New("a rotation of the authority is under way")), "`tidal certs rotate` completes it")
	}
	d.life = cmp.Or(o.life, d.life)
	if len(o.issuers) == 0 && len(d.issuers) == 0 {
		o.issuers = defaultIssuers(&s)
	}
	for _, node := range o.issuers {
		if err = d.addIssuer(ctx, s.Members, node); err != nil {
			return err
		}
	}
	if err = d.publish(ctx, rotation); err != nil {
		return err
	}
	if err = a.reportTrust(ctx, d, o.timeout); err != nil {
		return err
	}
	if slices.ContainsFunc(all, func(m *member) bool { return m.answered() && m.folder() == pki.Shared }) {
		a.Notef("each node has a key of its own: once all have followed, revoke the shared one, with `tidal certs revoke %s`", pki.NodeFiles(dir, pki.Shared).Cert)
	}
	return nil
}

// defaultIssuers returns the live voters of the metadata that stay.
func defaultIssuers(s *api.Status) (nodes []string) {
	for _, m := range s.Members {
		if m.Voter && m.Live && !m.Leaving {
			nodes = append(nodes, m.Node)
		}
	}
	return nodes
}

// reportTrust waits until the live nodes follow a published record, and says what it holds.
func (a *app) reportTrust(ctx context.Context, d *trustDraft, timeout time.Duration) error {
	down, err := awaitNodes(ctx, d.cl, timeout, func(r *api.RenewalStatus) bool { return r.Trust >= d.current.Number && r.IssuedBy != "" })
	if err != nil {
		return err
	}
	var issuers []string
	for _, i := range d.issuers {
		issuers = append(issuers, i.Node)
	}
	a.Notef("certificates are automatic: they last %s, and are signed by %s", lifeText(d.life), strings.Join(issuers, ", "))
	if len(down) > 0 {
		a.Notef("these nodes are down, and will follow when they return: %s", strings.Join(down, ", "))
	}
	WarnOfFewIssuers(ctx, a.App, d.cl)
	return nil
}

func lifeText(d time.Duration) string {
	if day := 24 * time.Hour; d%day == 0 {
		return shell.Quantity(int(d/day), "day")
	}
	return d.String()
}

// awaitNodes waits until the certificate of each live node meets a condition, and returns the other members.
func awaitNodes(ctx context.Context, cl *client.Client, timeout time.Duration, met func(*api.RenewalStatus) bool) (down []string, _ error) {
	for end := time.Now().Add(timeout); ; {
		nodes, err := askMembers(ctx, cl)
		var open []string
		down = nil
		for _, n := range nodes {
			switch {
			case n.address == "":
				down = append(down, n.Node)
			case n.err != nil:
				open = append(open, n.silence())
			case n.Renewal == nil:
				open = append(open, "node "+n.Node+" has not seen the trust record")
			case !met(n.Renewal):
				open = append(open, "node "+n.Node+" has no new certificate: "+cmp.Or(n.Renewal.Problem, "it is renewing"))
			}
		}
		if err == nil && len(open) == 0 {
			return down, nil
		}
		if time.Now().After(end) {
			return down, shell.WithHint(shell.WithCode(shell.ExitNotReady, cmp.Or(err, errors.New(strings.Join(open, "\n")))),
				"the nodes keep their certificates and go on trying; `tidal certs check --cluster NAME` shows them")
		}
		select {
		case <-time.After(rotateInterval):
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

// WarnOfFewIssuers prints a warning if certificates are automatic and one lost node would stop their renewal.
func WarnOfFewIssuers(ctx context.Context, sh shell.App, cl *client.Client) {
	r, err := cl.Registry(ctx)
	if err != nil || r.Trust == nil {
		return
	}
	signers := slices.DeleteFunc(r.Issuers, func(i api.Issuer) bool { return i.State != api.IssuerActive && i.State != api.IssuerDown })
	if s, err := cl.Status(ctx); err == nil && len(signers) < min(2, len(s.Members)) {
		sh.Notef("warning: the cluster has %s of certificates, and should have two or more: run `tidal certs issuer add NODE --dir DIR`",
			shell.Quantity(len(signers), "issuer"))
	}
}
