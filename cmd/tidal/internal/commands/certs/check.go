package certs

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/console"
	"tidal/node/api"
	"tidal/node/client"
	"tidal/node/kit/duration"
	"tidal/node/kit/fault"
	"tidal/node/kit/phrase"
	"tidal/pki"
	"tidal/roll/certs/authority"
	"tidal/roll/certs/delivery"
	"tidal/roll/contexts"
)

// shownSerial is the number of digits to which serial numbers are shortened in the output.
const shownSerial = 8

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

// checkEntry is a checked certificate, from a file or from a server.
type checkEntry struct {
	pki.Entry

	// Served is set if the certificate comes from a server, whose address is in Path.
	Served bool `json:"served,omitempty"`
	// Stale is set if the node serves a different certificate than its file holds.
	Stale bool `json:"stale,omitempty"`
	// Silent is set if the server did not answer, so that the certificate and its State are unknown.
	Silent bool `json:"silent,omitempty"`

	Unused      bool `json:"unused,omitempty"`      // no running node serves this file
	Undelivered bool `json:"undelivered,omitempty"` // a running node should serve this file, and does not

	isUnusable bool // The file on a node is missing, or is a link.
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
	names, err := wantedNames(opts)
	if err != nil {
		return err
	}

	all, err := surveyFiles(paths)
	if err != nil {
		return err
	}
	report := checkReport{Certificates: all}
	if len(paths) == 0 || namesCluster(c) {
		if err = a.checkCluster(c, &report); err != nil {
			return err
		}
	}

	standings, err := a.compareWithClusters(c, paths, &report)
	if err != nil {
		return err
	}
	report.Findings = findMistakes(paths, &report)
	if report.Names, err = a.checkNames(c.Context, &report, names); err != nil {
		return err
	}

	if err = a.printChecked(&report, console.Format(c)); err != nil {
		return err
	}
	a.noteFindings(report.Findings)
	a.noteNames(report.Names)
	for _, s := range standings {
		s.noteChecked()
		report.addUnready(s.doubts()...)
	}

	verdict := cmp.Or(namesVerdict(report.Names), checkedVerdict(report.Certificates), renewalsVerdict(report.Renewals), dueClientsVerdict(report.dueClients))
	if verdict == nil {
		return unreadyVerdict(report.unready)
	}
	for _, cause := range report.unready {
		a.Notef("warning: %s", cause)
	}
	return verdict
}

// surveyFiles returns the certificates in some files and directories.
func surveyFiles(paths []string) ([]checkEntry, error) {
	var all []checkEntry
	for _, path := range paths {
		entries, err := pki.Survey(path, time.Now())
		if err != nil {
			return nil, err
		}
		for _, e := range entries {
			if !superseded(path, &e) {
				all = append(all, checkEntry{Entry: e})
			}
		}
	}
	return all, nil
}

// checkReport is the output of the command.
type checkReport struct {
	Certificates []checkEntry          `json:"certificates"`
	Handshakes   []authority.Handshake `json:"handshakes,omitempty"`
	Renewals     []renewal             `json:"renewals,omitempty"`
	Findings     []pki.Finding         `json:"findings,omitempty"`
	Names        []checkedName         `json:"names,omitempty"`
	Replaced     []authority.Former    `json:"replaced,omitempty"`

	members    []*authority.Member
	revoked    []api.Revocation
	dueClients []string
	// unready describes the refused clients, the unusable or outdated files of nodes, and the nodes that cannot tell.
	unready []string
	// own holds the credentials with which this command has connected to the nodes. It is nil if
	// only files were checked.
	own *pki.Keypair
}

// addUnready adds the causes that the report does not have yet.
func (r *checkReport) addUnready(causes ...string) {
	for _, cause := range causes {
		if !slices.Contains(r.unready, cause) {
			r.unready = append(r.unready, cause)
		}
	}
}

// checkCluster asks the nodes for their certificates, revocations and recent handshakes, and adds
// them to the report.
func (a *app) checkCluster(c *cli.Context, report *checkReport) error {
	t, err := a.Target(c)
	if err != nil {
		return err
	}
	cl, err := t.Connect()
	if err != nil {
		return err
	}
	defer cl.Close()

	if t.CA == "" {
		return fault.WithHint(fault.WithCode(fault.Config, errors.New("no cluster with TLS is selected, so there is no certificate to check")),
			"name a context with --cluster, or files as in `tidal certs check DIR`")
	}
	pair, err := pki.LoadClient(t.Files(), time.Now())
	if err != nil {
		return err
	}

	files := report.Certificates
	report.own = pair
	markForeign(files, pair)

	// Ask the servers, and the members about their handshakes.
	var all sync.WaitGroup
	servers, err := membersServed(c.Context, cl)
	if err != nil {
		report.addUnready("the members cannot be listed, so their files are unknown: " + err.Error())
		for _, address := range t.Endpoints {
			servers = append(servers, serverEntry(address, ""))
		}
	} else {
		all.Go(func() { checkHandshakes(c.Context, cl, report) })
	}
	for i := range servers { // in parallel, since a silent server takes the whole timeout
		all.Go(func() { a.probe(c.Context, &servers[i], pair, files) })
	}
	all.Wait()

	report.Certificates = append(files, servers...)
	if err == nil {
		markRevoked(c.Context, cl, report)
	}
	return nil
}

// markRevoked fetches the cluster's revocations, and marks the matching certificates in the report
// as revoked.
func markRevoked(ctx context.Context, cl *client.Client, report *checkReport) {
	list, err := cl.Revoked(ctx)
	if err != nil {
		report.addUnready("the revoked certificates cannot be listed: " + err.Error())
	}
	report.revoked = list
	all := report.Certificates
	for i := range all {
		if authority.IsRevoked(&all[i].Entry, list) {
			all[i].MarkRevoked()
		}
	}
}

// serverEntry returns the entry of a server that was not probed yet.
func serverEntry(address, node string) checkEntry {
	return checkEntry{Entry: pki.Entry{Kind: "served", Name: node, Path: address}, Served: true}
}

// membersServed returns an entry for each member, with its current address.
func membersServed(ctx context.Context, cl *client.Client) ([]checkEntry, error) {
	s, err := cl.Status(ctx)
	if err != nil {
		return nil, err
	}
	var all []checkEntry
	for _, m := range s.Members {
		address := m.Address
		if m.Lease != nil {
			address = m.Lease.Address
		}
		all = append(all, serverEntry(address, m.Node))
	}
	return all, nil
}

// probe connects to the server at e.Path, and fills in e from the certificate that the server
// presents. It marks e as stale if files has a different certificate for the same node.
func (a *app) probe(ctx context.Context, e *checkEntry, pair *pki.Keypair, files []checkEntry) {
	fail := func(problem, hint string) {
		e.State = pki.StateBroken
		e.Problem = problem
		e.Hint = hint
	}

	host, port, err := hostPort(e.Path)
	if err != nil {
		fail(err.Error(), "")
		return
	}
	exam, err := a.examine(ctx, net.JoinHostPort(host, port), host, "", pair)
	if err != nil {
		e.Silent = true
		e.Problem = err.Error()
		e.Hint = contexts.HintOf(err)
		return
	}

	e.Serial = exam.Serial
	e.Identity = exam.Identity
	e.NotBefore = exam.NotBefore
	e.NotAfter = exam.NotAfter
	e.State = exam.State
	if id, ok := authority.NodeFolder(exam.Identity); ok {
		e.Name = id
	}

	if bad := exam.Failed(); bad != nil {
		// An error status or a wrong clock is not a fault of the certificate.
		concernsCertificate := bad.Name != "role" && bad.Name != "clock"
		hasBadDates := e.State == pki.StateExpired || e.State == pki.StateEarly
		if concernsCertificate && !hasBadDates {
			fail(bad.Side+" is at fault: "+bad.Detail, bad.Hint)
			return
		}
		e.Problem = bad.Detail
		e.Hint = bad.Hint
	}

	for _, f := range files {
		isFileOfNode := f.Kind == "node" && f.Name == e.Name
		if isFileOfNode && f.Serial != "" && f.Serial != e.Serial {
			e.Stale = true
			e.Problem = fmt.Sprintf("serves %s, and the file %s holds %s", shortSerial(e.Serial), f.Path, shortSerial(f.Serial))
			e.Hint = "`tidal certs renew --cluster NAME` delivers a certificate, but a new key must be copied to the node"
		}
	}
}

func shortSerial(serial string) string {
	if strings.HasPrefix(serial, strings.Repeat("0", shownSerial)) { // Other authorities may count from 1.
		return endOfSerial(serial)
	}
	return serial[:min(shownSerial, len(serial))]
}

func endOfSerial(serial string) string { return serial[max(0, len(serial)-shownSerial):] }

func (a *app) printChecked(report *checkReport, format string) error {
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
		rows = append(rows, []string{e.Kind, phrase.OrDash(e.Name), state, expires, left, phrase.OrDash(shortSerial(e.Serial)), e.Path})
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

// checkedVerdict summarizes the problems of the entries as an error with an exit code, or returns nil.
func checkedVerdict(all []checkEntry) error {
	entries := make([]pki.Entry, 0, len(all))
	counts := map[pki.State]int{}
	served := 0
	stale := 0
	silent := 0
	undelivered := 0
	unusable := 0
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
		if e.isUnusable {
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
