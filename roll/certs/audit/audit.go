package audit

import (
	"context"
	"errors"
	"fmt"
	"net"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"tidal/node/client"
	"tidal/node/kit/fault"
	"tidal/node/kit/files"
	"tidal/node/rules/finding"
	"tidal/pki"
	"tidal/roll/certs/authority"
	"tidal/roll/certs/standing"
	"tidal/roll/contexts"
)

// Request says what Run is to check.
type Request struct {
	Paths       []string // files and directories of certificates
	Names       []string // Each server's certificate must be valid for them. ValidateNames has accepted them.
	AsksCluster bool     // The nodes of the selected cluster are checked too.
}

// Run checks the certificates in files and on the nodes of a tidal cluster, and compares them with each other.
func Run(ctx context.Context, clusters standing.Clusters, request Request) (*Report, error) {
	surveyed, err := surveyFiles(request.Paths)
	if err != nil {
		return nil, err
	}
	report := &Report{Certificates: surveyed}

	if request.AsksCluster {
		if err = checkCluster(ctx, clusters, report); err != nil {
			return nil, err
		}
	}
	if err = compareWithClusters(ctx, clusters, request.Paths, report); err != nil {
		return nil, err
	}

	report.Findings = findMistakes(request.Paths, report)
	report.Names, err = checkNames(ctx, clusters.Dial, report, request.Names)
	return report, err
}

// surveyFiles returns the certificates in some files and directories.
func surveyFiles(paths []string) ([]Entry, error) {
	var all []Entry
	for _, path := range paths {
		entries, err := pki.Survey(path, time.Now())
		if err != nil {
			return nil, err
		}
		for _, e := range entries {
			// A node's file is obsolete once the cluster has changed to automatic certificates.
			if e.Kind != "node" || !authority.IsAutomatic(path) {
				all = append(all, Entry{Entry: e})
			}
		}
	}
	return all, nil
}

// checkCluster asks the nodes for their certificates, revocations and recent handshakes, and adds
// them to the report.
func checkCluster(ctx context.Context, clusters standing.Clusters, report *Report) error {
	t, err := clusters.Selected()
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

	surveyed := report.Certificates
	report.own = pair
	markForeign(surveyed, pair)

	// Ask the servers, and the members about their handshakes.
	var all sync.WaitGroup
	servers, err := membersServed(ctx, cl)
	if err != nil {
		report.addUnready("the members cannot be listed, so their files are unknown: " + err.Error())
		for _, address := range t.Endpoints {
			servers = append(servers, serverEntry(address, ""))
		}
	} else {
		all.Go(func() { checkHandshakes(ctx, cl, report) })
	}
	for i := range servers { // in parallel, since a silent server takes the whole timeout
		all.Go(func() { probe(ctx, clusters.Dial, &servers[i], pair, surveyed) })
	}
	all.Wait()

	report.Certificates = append(surveyed, servers...)
	if err == nil {
		markRevoked(ctx, cl, report)
	}
	return nil
}

// markForeign marks the certificate files of nodes and clients as broken if they belong to another
// cluster or authority than the selected cluster, which would refuse them. own holds this command's
// credentials for the selected cluster.
func markForeign(surveyed []Entry, own *pki.Keypair) {
	for i := range surveyed {
		entry := &surveyed[i]
		if !entry.isUsable() || authority.HolderOf(entry.Identity).Name == "" {
			continue
		}
		// The error is ignored, because surveyFiles has already read this file.
		if why, _ := own.Foreign(entry.Path); why != "" {
			entry.State = pki.StateBroken
			entry.Problem = "the cluster would refuse it: " + why
		}
	}
}

// membersServed returns an entry for each member, with its current address.
func membersServed(ctx context.Context, cl *client.Client) ([]Entry, error) {
	s, err := cl.Status(ctx)
	if err != nil {
		return nil, err
	}
	var all []Entry
	for _, m := range s.Members {
		address := m.Address
		if m.Lease != nil {
			address = m.Lease.Address
		}
		all = append(all, serverEntry(address, m.Node))
	}
	return all, nil
}

// serverEntry returns the entry of a server that was not probed yet.
func serverEntry(address, node string) Entry {
	return Entry{Entry: pki.Entry{Kind: "served", Name: node, Path: address}, Served: true}
}

// checkHandshakes adds the members' handshakes to a report, and what they say about their clients and files.
func checkHandshakes(ctx context.Context, cl *client.Client, report *Report) {
	all, err := authority.AskMembers(ctx, cl)
	if err != nil {
		report.unready = []string{"the nodes cannot be asked for their clients and files: " + err.Error()}
		return
	}

	statuses := authority.Statuses(all)
	report.Handshakes = authority.LastHandshakes(all)
	report.dueClients = findingTexts(finding.ClientCert, statuses)
	report.unready = slices.Concat(findingTexts(finding.ClientRefused, statuses), findingTexts(finding.CertFiles, statuses))
	for _, m := range all {
		if m.Address != "" && !m.Answered() {
			report.unready = append(report.unready, m.Silence())
		}
	}
	report.members = all
	report.Renewals = renewalsOf(all)
}

func renewalsOf(all []*authority.Member) (out []Renewal) {
	for _, m := range all {
		if m.Renewal != nil {
			out = append(out, Renewal{m.Node, *m.Renewal})
		}
	}
	return out
}

// probe connects to the server at e.Path, and fills in e from the certificate that the server
// presents. It marks e as stale if surveyed has a different certificate for the same node.
func probe(ctx context.Context, dial contexts.DialFunc, e *Entry, pair *pki.Keypair, surveyed []Entry) {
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
	exam, err := examine(ctx, dial, net.JoinHostPort(host, port), host, "", pair)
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
			fail(bad.Detail, bad.Hint)
			return
		}
		e.Problem = bad.Detail
		e.Hint = bad.Hint
	}

	for _, f := range surveyed {
		isFileOfNode := f.Kind == "node" && f.Name == e.Name
		if isFileOfNode && f.Serial != "" && f.Serial != e.Serial {
			e.Stale = true
			e.Problem = fmt.Sprintf("serves %s, and the file %s holds %s", pki.ShortSerial(e.Serial), f.Path, pki.ShortSerial(f.Serial))
			e.Hint = "`tidal certs renew --cluster NAME` delivers a certificate, but a new key must be copied to the node"
		}
	}
}

// markRevoked fetches the cluster's revocations, and marks the matching certificates in the report
// as revoked.
func markRevoked(ctx context.Context, cl *client.Client, report *Report) {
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

// compareWithClusters asks the clusters to which the report's certificates belong, and marks each
// certificate that is revoked or not yet in use. It keeps a standing for each directory that the
// user is checking as a whole, as opposed to single files in it.
func compareWithClusters(ctx context.Context, clusters standing.Clusters, paths []string, report *Report) error {
	selected, _ := clusters.Selected() // Files can be checked without a context.
	for _, dir := range issuingDirectories(paths, selected, report) {
		s, err := clusters.Compare(ctx, dir)
		if err != nil {
			return err
		}
		s.NoteSilence()
		for i := range report.Certificates {
			judge(s, &report.Certificates[i])
		}
		if len(paths) == 0 || slices.Contains(paths, dir) {
			report.Replaced = append(report.Replaced, s.Former()...)
			report.standings = append(report.standings, s)
		}
	}
	return nil
}

// issuingDirectories returns the directories whose authorities have signed the checked files.
func issuingDirectories(paths []string, selected contexts.Target, report *Report) []string {
	candidates := slices.Clone(paths)
	own := authority.DirectoryOf(selected)
	ownInventory, err := authority.ReadInventory(own)
	for _, entry := range report.Certificates {
		if entry.Served {
			candidates = append(candidates, own)
			continue
		}
		candidates = append(candidates, filepath.Join(filepath.Dir(entry.Path), "..", ".."))
		if err != nil {
			// The selected context's directory cannot be read. That is not an error here, because
			// the user has asked about other files.
			continue
		}
		if _, isCopy := ownInventory.Find(entry.Serial); isCopy {
			candidates = append(candidates, own)
		}
	}

	var dirs []string
	for _, dir := range candidates {
		listed := slices.ContainsFunc(dirs, func(other string) bool { return files.AreSame(dir, other) })
		if dir != "" && authority.IsIn(dir) && !listed {
			dirs = append(dirs, dir)
		}
	}
	return dirs
}

// judge marks a file's entry as revoked, undelivered or unused, according to what the cluster
// reports. It skips files that are unusable anyway.
func judge(s *standing.Standing, entry *Entry) {
	if entry.Served || !entry.isUsable() {
		return
	}
	if s.Refuses(entry.Serial, entry.Key) {
		entry.MarkRevoked()
		return
	}
	holder := authority.HolderOf(entry.Identity)
	if !s.Answered() || !holder.IsNode() || !files.AreSame(entry.Path, s.FilesOf(holder).Cert) {
		return
	}
	backlog := s.Backlog()
	awaitsIt := func(m *authority.Member) bool { return s.HolderFor(m) == holder }
	entry.Undelivered = slices.ContainsFunc(slices.Concat(backlog.Certificate, backlog.Key), awaitsIt)
	entry.Unused = !s.Serves(entry.Serial)
}

// findMistakes lints the files at paths and, if a cluster was checked, its trusted roots. It
// returns the problems that would make some TLS clients reject a certificate.
func findMistakes(paths []string, report *Report) []pki.Finding {
	var found []pki.Finding
	for _, path := range paths {
		// The error is ignored, because the report already lists unreadable files.
		more, _ := pki.Lint(path, time.Now())
		for _, f := range more {
			if concernsUsableFile(f, report.Certificates) {
				found = append(found, f)
			}
		}
	}
	if report.own == nil {
		return found
	}
	for _, root := range report.own.Roots() {
		for _, f := range pki.LintConstraints(root) {
			if !slices.ContainsFunc(found, func(other pki.Finding) bool { return other.What == f.What }) {
				found = append(found, f)
			}
		}
	}
	return found
}

// concernsUsableFile reports whether f is about a file that is listed as usable in entries. An
// unusable file already has a worse problem in the report.
func concernsUsableFile(f pki.Finding, entries []Entry) bool {
	return slices.ContainsFunc(entries, func(e Entry) bool {
		return e.isUsable() && (f.Where == e.Path || strings.HasPrefix(f.Where, e.Path+": "))
	})
}
