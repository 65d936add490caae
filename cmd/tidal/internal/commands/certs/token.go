package certs

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/console"
	"tidal/node/api"
	"tidal/node/client"
	"tidal/node/kit/fault"
	"tidal/node/kit/files"
	"tidal/node/kit/phrase"
	"tidal/node/kit/usertext"
	"tidal/pki"
	"tidal/pki/certrules"
	"tidal/roll/certs/authority"
	"tidal/roll/certs/enrolment"
	"tidal/roll/certs/standing"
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
				Action: a.token(opts, "ID=HOST", enrolment.ForNode, "tidal join -"),
			},
			{
				Name:      "client",
				Usage:     "print a token for `tidal certs enrol`",
				UsageText: "tidal certs token client NAME=ROLE [--table NAME] [--etcd] [--cluster NAME] [--cert-ttl 30d]",
				Description: "The role is reader or writer: only the operator's authority signs admins. Each instance of an application takes a\n" +
					"token of its own. Give a long --cert-ttl to a program that reads its certificate only when it starts. --table grants\n" +
					"the role on a table, as `tidal access grant` does. In a new cluster, a client reaches no other table.",
				Flags:  flags(append(grantFlags(), lifeFlag("the cluster's"))...),
				Action: a.token(opts, "NAME=ROLE", enrolment.ForClient, "tidal certs enrol - --dir DIR"),
			},
		},
	}
}

func (a *app) token(opts *tokenOptions, argument string, subject enrolment.Subject, redeem string) cli.ActionFunc {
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

		t, err := enrolment.CreateToken(c.Context, a, cl, &enrolment.TokenRequest{
			Subject:   subject,
			Argument:  args[0],
			Life:      life,
			TTL:       console.Duration(c, flagTTL),
			Endpoints: opts.via.Value(),
			Grant:     grant,
		})
		if err != nil {
			return err
		}
		if !authority.HolderOf(t.Identity).IsNode() {
			a.clusters(c).NoteSelected(c.Context, func(s *standing.Standing) { s.NoteOutlastsToken(t.Identity) })
		}
		return a.printToken(c, &t, redeem)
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

func (a *app) enrolledCommand() *cli.Command {
	return &cli.Command{
		Name:      "enrolled",
		Usage:     "list the keys that get automatic certificates, and the open tokens",
		UsageText: "tidal certs enrolled [--cluster NAME]",
		Flags:     append(console.ConnectFlags(), console.OutputFlag()),
		Action:    a.enrolled,
	}
}

func (a *app) enrolled(c *cli.Context) error {
	q, err := a.Open(c)
	if err != nil {
		return err
	}
	defer q.Client.Close()

	keys, err := enrolment.Keys(c.Context, q.Client)
	if err != nil {
		return err
	}
	if q.Format == console.FormatJSON {
		return a.WriteJSON(keys)
	}

	var rows [][]string
	for _, e := range keys {
		state := "enrolled"
		if e.Key == "" {
			state = "token until " + phrase.TimeText(e.Expires)
		}
		id, _ := pki.ParseIdentity(e.Identity)
		rows = append(rows, []string{certrules.Holder(e.Identity), phrase.OrDash(id.Role), fmt.Sprintf("%.16s", e.ID), state, phrase.TimeText(e.LastHandshake)})
	}
	return a.WriteTable([]string{"HOLDER", "ROLE", "ID", "STATE", "LAST HANDSHAKE"}, rows)
}

// JoinCommand returns `tidal join`.
func JoinCommand(sh console.App) *cli.Command {
	a := &app{sh}
	joiner := &enrolment.Joiner{Env: a.Env, Dial: a.Dial, Notes: a}
	return &cli.Command{
		Name:      "join",
		Usage:     "prepare this machine as a node of a cluster, with a token",
		UsageText: "tidal join TOKEN|- [--config FILE] [--data DIR]",
		Description: "It creates the node's key and gets its certificate. - reads the token from stdin, which keeps it out of the process list.\n" +
			"A configuration of the token's node is kept. Otherwise one is written, and a file that was there is renamed to FILE.old,\n" +
			"unless its node has data. The node joins when it is started. `tidal certs token node ID=HOST` prints the token.",
		Flags: []cli.Flag{
			&cli.StringFlag{
				Name:        "config",
				Usage:       "`FILE` of the node's configuration",
				Value:       enrolment.PackageConfig,
				Destination: &joiner.ConfigFile,
			},
			&cli.StringFlag{
				Name:        "data",
				Usage:       "data `DIR`, for a new configuration",
				Value:       enrolment.PackageData,
				Destination: &joiner.DataDir,
			},
		},
		Action: func(c *cli.Context) error {
			token, order, err := a.tokenArgument(c)
			if err != nil {
				return err
			}
			return joiner.Join(c.Context, token, &order)
		},
	}
}

const maxTokenInput = 16 << 10

// tokenArgument returns the token in the command's only argument, as text and decoded. If the
// argument is "-", it reads the token from stdin.
func (a *app) tokenArgument(c *cli.Context) (string, api.TokenOrder, error) {
	args, err := console.Args(c, "TOKEN|-")
	if err != nil {
		return "", api.TokenOrder{}, err
	}
	text := args[0]
	if text == "-" {
		if text, err = files.Interruptible(c.Context, a.readToken); err != nil {
			return "", api.TokenOrder{}, fmt.Errorf("read the token: %w", err)
		}
	}
	o, err := client.ReadToken(text)
	return text, o, fault.WithHint(fault.WithCode(fault.Usage, err), "give the whole line that `tidal certs token` prints, or - to read it from stdin")
}

func (a *app) readToken() (string, error) {
	in := io.LimitReader(a.Stdin, maxTokenInput)
	if !console.IsTerminal(a.Stdin) {
		text, err := io.ReadAll(in)
		return string(usertext.Decode(text)), err
	}
	a.Notef("paste the token, and press Enter")
	line, err := bufio.NewReader(in).ReadString('\n')
	if errors.Is(err, io.EOF) {
		err = nil
	}
	return line, err
}
