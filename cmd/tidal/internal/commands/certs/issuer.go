package certs

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/authority"
	"tidal/cmd/tidal/internal/shell"
	"tidal/node/api"
	"tidal/node/client"
)

// evacuation is the longest wait for the nodes to leave a stolen issuer before it is revoked.
const evacuation = 20 * time.Second

func (a *app) issuerCommand() *cli.Command {
	return &cli.Command{
		Name:  "issuer",
		Usage: "list and change the nodes that sign automatic certificates",
		Subcommands: []*cli.Command{
			{
				Name: "list", Usage: "list the issuers", UsageText: "tidal certs issuer list [--cluster NAME]",
				Flags: append(shell.ConnectFlags(), shell.OutputFlag()), Action: a.issuerList,
			},
			{
				Name: "add", Usage: "let a node sign certificates", UsageText: "tidal certs issuer add NODE --dir DIR [--cluster NAME]",
				Description: "The node creates an issuer key, and the root in DIR certifies it. The key never leaves the node.",
				Flags:       append(shell.ConnectFlags(), dirFlag(), followTimeoutFlag()), Action: inDir(a.issuerAdd),
			},
			{
				Name: "remove", Usage: "stop a node from signing certificates",
				UsageText: "tidal certs issuer remove NODE [--cluster NAME] [--compromised --dir DIR [--yes]]",
				Description: "The node deletes its issuer key, and all nodes and clients renew elsewhere. The key is revoked when its last\n" +
					"certificate has expired. --compromised revokes it at once, together with the node's own key, which cuts the node off.",
				Flags: append(shell.ConnectFlags(), dirFlag(),
					&cli.BoolFlag{Name: "compromised", Usage: "the node's disk was stolen or read"},
					&cli.BoolFlag{Name: "yes", Usage: "skip the confirmation of --compromised"}),
				Action: a.issuerRemove,
			},
		},
	}
}

func (a *app) issuerList(c *cli.Context) error {
	q, err := a.Open(c)
	if err != nil {
		return err
	}
	defer q.Client.Close()
	r, err := authority.AutomaticRegistry(c.Context, q.Client)
	if err != nil {
		return err
	}
	if q.Format == shell.FormatJSON {
		return a.WriteJSON(r.Issuers)
	}
	var rows [][]string
	for _, i := range r.Issuers {
		rows = append(rows, []string{i.Node, i.State, fmt.Sprintf("%.16s", i.Key), shell.TimeText(i.RevokeAt)})
	}
	return a.WriteTable([]string{"NODE", "STATE", "KEY", "REVOKED AT"}, rows)
}

// connectForNode reads the argument NODE and connects to the cluster.
func (a *app) connectForNode(c *cli.Context) (string, *client.Client, error) {
	args, err := shell.Args(c, "NODE")
	if err != nil {
		return "", nil, err
	}
	if api.CheckNode(args[0]) != nil {
		return "", nil, shell.Usagef("%s: %q is not a node id", c.Command.HelpName, args[0])
	}
	cl, err := a.ConnectToChange(c)
	return args[0], cl, err
}

func (a *app) issuerAdd(c *cli.Context, dir string) error {
	node, cl, err := a.connectForNode(c)
	if err != nil {
		return err
	}
	defer cl.Close()
	d, rotation, err := authority.EditTrust(c.Context, cl, dir)
	if err != nil {
		return err
	}
	s, err := cl.FreshStatus(c.Context)
	if err != nil {
		return fmt.Errorf("ask for the members: %w", err)
	}
	if err = d.AddIssuer(c.Context, s.Members, node); err != nil {
		return err
	}
	if err = d.Publish(c.Context, rotation); err != nil {
		return err
	}
	return d.Report(c.Context, a, shell.Timeout(c))
}

func (a *app) issuerRemove(c *cli.Context) error {
	if c.Bool("compromised") {
		return inDir(a.issuerRevoke)(c)
	}
	node, cl, err := a.connectForNode(c)
	if err != nil {
		return err
	}
	defer cl.Close()
	if _, err = authority.AutomaticRegistry(c.Context, cl); err != nil {
		return err
	}
	if err = cl.RetireIssuer(c.Context, node); err != nil {
		return fmt.Errorf("retire the issuer of node %s: %w", node, err)
	}
	a.Notef("node %s signs no more certificates; `tidal certs issuer list` shows when its issuer key is revoked", node)
	authority.WarnOfFewIssuers(c.Context, a, cl)
	return nil
}

// issuerRevoke revokes the keys on a stolen disk.
func (a *app) issuerRevoke(c *cli.Context, dir string) error {
	ctx := c.Context
	node, cl, err := a.connectForNode(c)
	if err != nil {
		return err
	}
	defer cl.Close()
	d, rotation, err := authority.EditTrust(ctx, cl, dir)
	if err != nil {
		return err
	}
	issuers, own := d.KeysOf(node)
	d.Stolen = slices.Concat(issuers, own)
	if len(d.Stolen) == 0 {
		return shell.WithHint(shell.WithCode(shell.ExitRefused, fmt.Errorf("node %s has no key that is not revoked", node)), "`tidal certs issuer list` lists the issuers")
	}
	if err = a.Confirm(c, "The keys of node "+node+" are revoked permanently, and the node is cut off.", node); err != nil {
		return err
	}
	if len(issuers) > 0 {
		if err = cl.RetireIssuer(ctx, node); err != nil {
			return fmt.Errorf("retire the issuer of node %s: %w", node, err)
		}
	}
	if _, err = authority.AwaitNodes(ctx, cl, evacuation, func(r *api.RenewalStatus) bool { return r.IssuedBy != node }); err != nil {
		a.Notef("warning: going on, although %v", err) // a stolen node need not cooperate
	}
	clients := signedBy(ctx, cl, issuers)
	d.DropIssuer(node)
	if err = d.Publish(ctx, rotation); err != nil {
		return err
	}
	for _, key := range d.Stolen { // the node's own key last: this client may be connected to it
		if err = cl.Revoke(ctx, api.Revocation{Key: key, Reason: "node " + node + " was compromised"}); err != nil {
			return fmt.Errorf("revoke key %.16s: %w", key, err)
		}
	}
	a.Notef("the keys of node %s are revoked", node)
	if len(clients) > 0 {
		a.Notef("these clients have connected with a certificate that it signed, and are refused until they renew: %s", strings.Join(clients, ", "))
	}
	a.Notef("next: `tidal node remove %s --dead`; then `tidal certs rotate`, because programs that only read bundle.crt do not see revocations", node)
	authority.WarnOfFewIssuers(ctx, a, cl)
	return nil
}

// signedBy returns the clients that the live nodes have seen with a valid certificate from one of the issuer keys.
func signedBy(ctx context.Context, cl *client.Client, issuers []string) (clients []string) {
	nodes, _ := authority.AskMembers(ctx, cl) // the list is only advice
	for _, n := range nodes {
		for _, h := range n.Handshakes {
			// An issuer's common name ends with the beginning of its key's fingerprint.
			named := func(key string) bool { return strings.HasSuffix(h.Issuer, " issuing "+key[:8]) }
			if h.OfClient() && h.NotAfter.After(time.Now()) && slices.ContainsFunc(issuers, named) {
				clients = append(clients, h.Identity)
			}
		}
	}
	slices.Sort(clients)
	return slices.Compact(clients)
}
