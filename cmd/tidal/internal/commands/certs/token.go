package certs

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/console"
	"tidal/node/api"
	"tidal/node/client"
	"tidal/node/config"
	"tidal/node/kit/fault"
	"tidal/node/kit/phrase"
	"tidal/pki"
	"tidal/roll/certs/authority"
)

// tokenOptions holds the flags of `certs token node` and `certs token client`.
type tokenOptions struct {
	via cli.StringSlice
}

func (a *app) tokenCommand() *cli.Command {
	opts := &tokenOptions{}
	flags := func(more ...cli.Flag) []cli.Flag {
		return slices.Concat(console.ConnectFlags(), more, []cli.Flag{
			&cli.StringFlag{Name: flagTTL, Usage: "the token expires after this `DURATION`", Value: "1h"},
			&cli.StringSliceFlag{
				Name:        "via",
				Usage:       "`URL` at which the token is redeemed, such as a load balancer's (may be repeated)",
				DefaultText: "the members' addresses",
				Destination: &opts.via,
			},
			console.OutputFlag(),
		})
	}
	return &cli.Command{
		Name:  "token",
		Usage: "print a token that lets one node or client enrol one key",
		Subcommands: []*cli.Command{
			{
				Name:      "node",
				Usage:     "print a token for `tidal join`",
				UsageText: "tidal certs token node ID=HOST[:PORT][,NAME…] [--cluster NAME]",
				Description: "HOST is the name or address by which the others reach the node; the port defaults to that of the members.\n" +
					"Further names go into its certificate too. For a node that has lost its key, the id alone is enough.",
				Flags:  flags(),
				Action: a.token(opts, "ID=HOST", nodeOrder, "tidal join -"),
			},
			{
				Name:      "client",
				Usage:     "print a token for `tidal certs enrol`",
				UsageText: "tidal certs token client NAME=ROLE [--table NAME] [--etcd] [--cluster NAME] [--cert-ttl 30d]",
				Description: "The role is reader or writer: only the operator's authority signs admins. Each instance of an application takes a\n" +
					"token of its own. Give a long --cert-ttl to a program that reads its certificate only when it starts. --table grants\n" +
					"the role on a table, as `tidal access grant` does. In a new cluster, a client reaches no other table.",
				Flags:  flags(append(grantFlags(), lifeFlag("the cluster's"))...),
				Action: a.token(opts, "NAME=ROLE", clientOrder, "tidal certs enrol - --dir DIR"),
			},
		},
	}
}

// orderFunc builds the request for a token from the command's argument.
type orderFunc func(arg string, s *api.Status, r *api.Registry) (api.TokenOrder, error)

func (a *app) token(opts *tokenOptions, argument string, order orderFunc, redeem string) cli.ActionFunc {
	return func(c *cli.Context) error {
		args, err := console.Args(c, argument)
		if err != nil {
			return err
		}
		life, err := lifeOf(c)
		if err != nil {
			return err
		}
		if console.Duration(c, flagTTL) < time.Second {
			return console.BadDuration(c, flagTTL, "1s or more")
		}
		grant, err := grantOf(c)
		if err != nil {
			return err
		}
		cl, err := a.ConnectToChange(c)
		if err != nil {
			return err
		}
		defer cl.Close()
		retired := "" // the node whose issuer is retired when the token is used
		t, err := createToken(c.Context, cl, func(s *api.Status, r *api.Registry) (api.TokenOrder, error) {
			o, orderErr := order(args[0], s, r)
			node := api.NodeOf(o.Identity)
			if authority.IsIssuer(r, node) {
				retired = node
			}
			o.Life = wholeSeconds(life)
			o.TTL = wholeSeconds(console.Duration(c, flagTTL))
			o.Endpoints = opts.via.Value()
			return o, orderErr
		})
		if err != nil {
			return err
		}
		// Confine the client before the token is printed, so that nobody can use it with wider rights.
		if err = a.grantToHolder(c.Context, cl, t.Identity, grant); err != nil {
			return fmt.Errorf("no token is given out: %w", err)
		}
		if retired != "" {
			a.Notef("%s", reinstateAdvice(retired))
		}
		if !authority.HolderOf(t.Identity).IsNode() {
			a.noteOwnStanding(c, func(s *standing) { s.noteOutlastsToken(t.Identity) })
		}
		return a.printToken(c, &t, redeem)
	}
}

// noteOutlastsToken lists a client's existing credentials. They stay valid, although an operator
// may expect the new token to replace them.
func (s *standing) noteOutlastsToken(identity string) {
	holder := authority.HolderOf(identity)
	for _, certificate := range s.Valid(holder) {
		s.notes.Notef("note: %s keeps its certificate in files; `%s` revokes it permanently", holder, s.command("revoke "+certificate.Serial))
	}
	for _, entry := range enrolmentsOf(s.Inventory, holder) {
		if entry.Identity != identity {
			s.notes.Notef("note: %s is also enrolled as %s; `tidal certs remove %.16s %s` ends that permanently", holder, entry.Identity, entry.ID, s.clusterFlags())
		}
	}
}

func (a *app) printToken(c *cli.Context, t *api.Token, redeem string) error {
	if console.Format(c) == console.FormatJSON {
		return a.WriteJSON(t)
	}
	a.Notef("this token enrols one key as %s, until %s; give it to `%s` on that machine", t.Identity, phrase.TimeText(t.Expires), redeem)
	_, err := fmt.Fprintln(a.Stdout, t.Token)
	return err
}

// grantToHolder gives the client of a token its tables, or says how it gets some. It does nothing for a node.
func (a *app) grantToHolder(ctx context.Context, cl *client.Client, identity string, grant api.AccessGrant) error {
	id, err := pki.ParseIdentity(identity)
	if err != nil || id.Node != "" {
		return err
	}
	holder := pki.Client{Name: id.Name, Role: id.Role}

	list, err := cl.Access(ctx)
	if err != nil {
		return fmt.Errorf("read the access list: %w", err)
	}
	if len(grant.Tables) == 0 {
		a.noteAccess(&list, holder)
		return nil
	}

	if err = checkKeepsRights(&list, holder, grant); err != nil {
		return err
	}
	return a.grantTables(ctx, cl, &list, holder, grant)
}

func reinstateAdvice(node string) string {
	return fmt.Sprintf("the token retires the issuer of node %[1]s: when the node serves again, run `tidal certs issuer add %[1]s`", node)
}

// wholeSeconds converts a duration to seconds. It rounds up, because a result of 0 would select the
// default.
func wholeSeconds(d time.Duration) int64 {
	seconds := int64(d / time.Second)
	if d%time.Second > 0 {
		seconds++
	}
	return seconds
}

func createToken(ctx context.Context, cl *client.Client, order func(*api.Status, *api.Registry) (api.TokenOrder, error)) (api.Token, error) {
	r, err := authority.AutomaticRegistry(ctx, cl)
	if err != nil {
		return api.Token{}, err
	}
	s, err := cl.Status(ctx)
	if err != nil {
		return api.Token{}, fmt.Errorf("ask for the members: %w", err)
	}
	o, err := order(&s, &r)
	if err != nil {
		return api.Token{}, err
	}
	t, err := cl.CreateToken(ctx, o)
	if api.CodeOf(err) == api.CodeBadRequest {
		err = fault.WithCode(fault.Usage, err)
	}
	return t, err
}

func clientOrder(arg string, s *api.Status, _ *api.Registry) (api.TokenOrder, error) {
	clients, err := parseClients([]string{arg})
	if err != nil {
		return api.TokenOrder{}, err
	}
	return api.TokenOrder{Identity: pki.Identity{
		Cluster: s.Cluster,
		Role:    clients[0].Role,
		Name:    clients[0].Name,
	}.String()}, nil
}

func nodeOrder(arg string, s *api.Status, r *api.Registry) (api.TokenOrder, error) {
	nodes, err := parseNodes([]string{arg})
	if err != nil {
		return api.TokenOrder{}, err
	}
	id := nodes[0].ID
	names := nodes[0].Names
	if api.CheckNode(id) != nil {
		return api.TokenOrder{}, fault.Usagef("%q is not a node id", id)
	}

	o := api.TokenOrder{Identity: pki.Identity{Cluster: s.Cluster, Node: id}.String()}
	if len(names) > 0 {
		host, port, splitErr := net.SplitHostPort(names[0])
		if splitErr != nil {
			host = strings.Trim(names[0], "[]")
			port = membersPort(s)
		}
		o.Advertise = "https://" + net.JoinHostPort(host, port)
		o.Names = names[1:]
		return o, nil
	}

	i := slices.IndexFunc(s.Members, func(m api.Member) bool { return m.Node == id })
	if i < 0 {
		return o, fault.WithHint(fault.Usagef("node %s is not a member, so its host is needed", id), "write it as "+id+"=HOST")
	}
	o.Advertise = s.Members[i].Address
	if e := slices.IndexFunc(r.Enrolled, func(e api.Enrolment) bool { return e.Identity == o.Identity }); e >= 0 {
		o.Names = r.Enrolled[e].Names
	}
	return o, nil
}

func membersPort(s *api.Status) string {
	var port string
	if len(s.Members) > 0 {
		if u, err := url.Parse(s.Members[0].Address); err == nil {
			port = u.Port()
		}
	}
	return cmp.Or(port, strconv.Itoa(config.DefaultPort))
}

// OfferToken tells the user how a member gets a new key, if certificates are automatic.
func OfferToken(ctx context.Context, sh console.App, cl *client.Client, node string) {
	r, err := cl.Registry(ctx)
	if err != nil || r.Trust == nil {
		return
	}
	sh.Notef("if node %[1]s has lost its folder of certificates too, `tidal node add %[1]s=HOST` sets it up again over ssh", node)
	sh.Notef("without ssh, first give the output of `tidal certs token node %s` to `tidal join -` there", node)
}
