package certs

import (
	"cmp"
	"fmt"
	"path/filepath"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/console"
	"tidal/node/api"
	"tidal/node/kit/duration"
	"tidal/node/kit/fault"
	"tidal/node/kit/phrase"
	"tidal/pki"
	"tidal/pki/certrules"
	"tidal/roll/certs/audit"
	"tidal/roll/certs/authority"
)

// checkOptions holds the flags of `certs check`.
type checkOptions struct {
	names  cli.StringSlice
	server string
	node   string
	dir    string
}

func (a *app) checkCommand() *cli.Command {
	opts := &checkOptions{}
	return &cli.Command{
		Name:      "check",
		Usage:     "find out what is wrong with certificates, and when they expire",
		UsageText: "tidal certs check [DIR-OR-FILE …] [--cluster NAME] [--name NAME-OR-IP …]\ntidal certs check --server HOST[:PORT] [--node ID] [--cluster NAME | --dir DIR | --ca FILE --cert FILE --key FILE]",
		Description: "Without an argument, it checks the certificate of every node of the current cluster, and lists the last handshake\n" +
			"of each client and node. With files, it checks their dates, chains, names, key usages and keys. It compares them with\n" +
			"the cluster whose context uses their authority, and warns of replaced certificates that are still valid.\n\n" +
			"The exit code is 10 if a certificate is due (less than a third of its lifetime is left), or if a node\n" +
			"serves an older file, has outdated or unusable files, refuses a known client or does not answer. It is 4\n" +
			"if no node answers, and 1 if a certificate is expired, revoked or unusable, or lacks a --name.\n\n" +
			"--server examines one connection step by step, and names the side at fault and the fix. The exit code is 5 if\n" +
			"a step fails. To examine a connection between nodes, pass a node's certificate.",
		Flags: append(console.ConnectFlags(), console.OutputFlag(),
			&cli.StringSliceFlag{
				Name:        flagName,
				Usage:       "the certificate of each node must be valid for this `NAME-OR-IP` (may be repeated)",
				Destination: &opts.names,
			},
			&cli.StringFlag{
				Name:        flagServer,
				Usage:       "examine the connection to `HOST[:PORT]`",
				Destination: &opts.server,
			},
			&cli.StringFlag{
				Name:        flagNode,
				Usage:       "`ID` of the node that should answer at --server",
				Destination: &opts.node,
			},
			&cli.StringFlag{
				Name:        flagDir,
				Usage:       "`DIR` of certificates, the same as an argument; with --server, an application's folder to connect with",
				Destination: &opts.dir,
			}),
		Action: func(c *cli.Context) error { return a.checkAnySystem(c, opts) },
	}
}

// checkAnySystem is the action of `certs check`.
func (a *app) checkAnySystem(c *cli.Context, opts *checkOptions) error {
	namesOnlyFiles := (c.NArg() > 0 || c.IsSet(flagDir)) && !namesCluster(c)
	if namesOnlyFiles || c.IsSet(flagServer) || c.IsSet(flagNode) {
		return a.check(c, opts)
	}
	forTidal := func(c *cli.Context) error { return a.check(c, opts) }
	forOther := func(o *otherSystem, c *cli.Context) error { return o.checkServed(c, opts) }
	return a.bySystem(forTidal, forOther)(c)
}

func (a *app) check(c *cli.Context, opts *checkOptions) error {
	if c.IsSet(flagServer) || c.IsSet(flagNode) {
		return a.checkServer(c, opts)
	}

	paths := c.Args().Slice()
	if c.IsSet(flagDir) {
		paths = append(paths, opts.dir)
	}
	if err := console.RefuseEmptyArgs(c, "DIR-OR-FILE"); err != nil {
		return err
	}
	names := opts.names.Value()
	if err := audit.ValidateNames(names); err != nil {
		return err
	}

	request := audit.Request{Paths: paths, Names: names, AsksCluster: len(paths) == 0 || namesCluster(c)}
	report, err := audit.Run(c.Context, a.clusters(c), request)
	if err != nil {
		return err
	}
	if err = a.printChecked(report, console.Format(c)); err != nil {
		return err
	}
	return report.Conclude(a)
}

func (a *app) printChecked(report *audit.Report, format string) error {
	if format == console.FormatJSON {
		return a.WriteJSON(report)
	}

	all := report.Certificates
	var rows [][]string
	for _, e := range all {
		expires := "-"
		left := "-"
		if !e.NotAfter.IsZero() {
			expires = e.NotAfter.Format(time.DateOnly)
			left = duration.Left(time.Until(e.NotAfter))
		}
		state := string(e.State)
		switch {
		case e.Silent:
			state = "no answer"
		case e.Stale:
			state += ", old"
		case e.Undelivered:
			state = "undelivered"
		case e.Unused && e.State == pki.StateOK:
			state = "unused"
		}
		rows = append(rows, []string{e.Kind, phrase.OrDash(e.Name), state, expires, left, phrase.OrDash(pki.ShortSerial(e.Serial)), e.Path})
	}
	if err := a.WriteTable([]string{"KIND", "NAME", "STATE", "EXPIRES", "LEFT", "SERIAL", "WHERE"}, rows); err != nil {
		return err
	}

	if err := a.printRenewals(report.Renewals); err != nil {
		return err
	}
	if err := a.printHandshakes(report); err != nil {
		return err
	}

	for _, e := range all {
		if e.Problem != "" {
			a.Notef("%s: %s", e.Path, strings.TrimPrefix(e.Problem, e.Path+": "))
			if e.Hint != "" {
				a.Notef("hint: %s", e.Hint)
			}
		}
	}
	return nil
}

func (a *app) printRenewals(all []audit.Renewal) error {
	if len(all) == 0 {
		return nil
	}
	var rows [][]string
	for _, r := range all {
		signs := "no"
		if r.Issuer {
			signs = "yes"
		}
		rows = append(rows, []string{r.Node, signs, cmp.Or(r.IssuedBy, "the operator"), phrase.TimeText(r.Next)})
	}
	if _, err := fmt.Fprintln(a.Stdout); err != nil {
		return err
	}
	return a.WriteTable([]string{"NODE", "IS ISSUER", "SIGNED BY", "NEXT RENEWAL"}, rows)
}

func (a *app) printHandshakes(report *audit.Report) error {
	all := report.Handshakes
	if len(all) == 0 {
		return nil
	}
	var rows [][]string
	for _, h := range all {
		rows = append(rows, []string{
			certrules.Holder(h.Identity), duration.Left(max(h.Age(), time.Second)) + " ago", h.Node, report.HandshakeState(&h), duration.Left(time.Until(h.NotAfter)), pki.ShortSerial(h.Serial), h.Issuer,
		})
	}
	if _, err := fmt.Fprintln(a.Stdout); err != nil {
		return err
	}
	return a.WriteTable([]string{"HOLDER", "LAST HANDSHAKE", "NODE", "STATE", "LEFT", "SERIAL", "ISSUER"}, rows)
}

// checkServer is certs check with --server. It prints each step of a connection to that server.
func (a *app) checkServer(c *cli.Context, opts *checkOptions) error {
	if !c.IsSet(flagServer) {
		return fault.Usagef("certs check: --node goes with --server")
	}
	if c.NArg() > 0 || c.IsSet(flagName) || c.IsSet(flagEndpoint) {
		return fault.Usagef("certs check: --server takes neither files nor --name or --endpoint")
	}

	address, err := audit.ServerAddress(opts.server)
	if err != nil {
		return err
	}
	if err = checkServerFlags(c, opts); err != nil {
		return err
	}

	own := pki.Files{CA: c.String(flagCA), Cert: c.String(flagCert), Key: c.String(flagKey)}
	if dir := opts.dir; dir != "" {
		own = pki.Files{CA: authority.BundleFile(dir), Cert: filepath.Join(dir, certrules.CertFile), Key: filepath.Join(dir, certrules.KeyFile)}
	}
	if own == (pki.Files{}) {
		t, targetErr := a.Target(c)
		if targetErr != nil {
			return fault.WithHint(targetErr, "give --ca, --cert and --key, or a context with --cluster")
		}
		own = t.Files()
	}

	exam, err := audit.ExamineServer(c.Context, a.Dial, address, opts.node, own)
	if err != nil {
		return err
	}

	if console.Format(c) == console.FormatJSON {
		err = a.WriteJSON(exam)
	} else {
		err = a.printExam(exam)
	}
	if err != nil {
		return err
	}

	if bad := exam.Failed(); bad != nil {
		return fault.WithHint(fault.WithCode(fault.Auth, fmt.Errorf("%s: %s", address.Host, bad.Detail)), bad.Hint)
	}
	return nil
}

// checkServerFlags refuses conflicting flags.
func checkServerFlags(c *cli.Context, opts *checkOptions) error {
	own := c.IsSet(flagCert) || c.IsSet(flagKey)
	switch {
	case c.IsSet(flagCluster) && (own || c.IsSet(flagCA)):
		return fault.Usagef("certs check: --cluster cannot be combined with --ca, --cert or --key")
	case c.IsSet(flagDir) && (own || c.IsSet(flagCA) || c.IsSet(flagCluster)):
		return fault.Usagef("certs check: --dir cannot be combined with --cluster, --ca, --cert or --key")
	case own && !c.IsSet(flagCA):
		return fault.Usagef("certs check: --cert and --key go with --ca")
	}
	if node := opts.node; node != "" {
		return fault.WithCode(fault.Usage, api.CheckNode(node))
	}
	return nil
}

func (a *app) printExam(x pki.Exam) error {
	var rows [][]string
	for _, check := range x.Checks {
		verdict := "ok"
		if !check.OK {
			verdict = "failed: " + check.Side
		}
		rows = append(rows, []string{check.Name, verdict, check.Detail})
	}
	return a.WriteTable([]string{"CHECK", "VERDICT", "DETAIL"}, rows)
}
