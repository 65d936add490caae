package certs

import (
	"fmt"
	"path/filepath"
	"slices"

	"github.com/urfave/cli/v2"

	"tidal/node/rules/finding"
	"tidal/pki"
	"tidal/roll/certs/authority"
	"tidal/roll/contexts"
)

// compareWithClusters asks the clusters to which the report's certificates belong, and marks each
// certificate that is revoked or not yet in use. It returns a standing for each directory that the
// user is checking as a whole, as opposed to single files in it.
func (a *app) compareWithClusters(c *cli.Context, paths []string, report *checkReport) ([]*standing, error) {
	selected, _ := a.Target(c) // Files can be checked without a context.
	var standings []*standing
	for _, dir := range issuingDirectories(paths, selected, report) {
		s, err := a.standingOf(c, dir)
		if err != nil {
			return nil, err
		}
		s.noteSilence()
		for i := range report.Certificates {
			s.judge(&report.Certificates[i])
		}
		if len(paths) == 0 || slices.Contains(paths, dir) {
			report.Replaced = append(report.Replaced, s.Former()...)
			standings = append(standings, s)
		}
	}
	return standings, nil
}

// issuingDirectories returns the directories whose authorities have signed the checked files.
func issuingDirectories(paths []string, selected contexts.Target, report *checkReport) []string {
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
		listed := slices.ContainsFunc(dirs, func(other string) bool { return isSameFile(dir, other) })
		if dir != "" && authority.IsIn(dir) && !listed {
			dirs = append(dirs, dir)
		}
	}
	return dirs
}

// judge marks a file's entry as revoked, undelivered or unused, according to what the cluster
// reports. It skips files that are unusable anyway.
func (s *standing) judge(entry *checkEntry) {
	if entry.Served || !entry.isUsable() {
		return
	}
	if s.Refuses(entry.Serial, entry.Key) {
		entry.MarkRevoked()
		return
	}
	holder := authority.HolderOf(entry.Identity)
	if !s.Answered() || !holder.IsNode() || !isSameFile(entry.Path, s.FilesOf(holder).Cert) {
		return
	}
	backlog := s.Backlog()
	awaitsIt := func(m *authority.Member) bool { return s.HolderFor(m) == holder }
	entry.Undelivered = slices.ContainsFunc(slices.Concat(backlog.Certificate, backlog.Key), awaitsIt)
	entry.Unused = !s.Serves(entry.Serial)
}

func (e *checkEntry) isUsable() bool { return e.State == pki.StateOK || e.State == pki.StateDue }

// markForeign marks the certificate files of nodes and clients as broken if they belong to another
// cluster or authority than the selected cluster, which would refuse them. own holds this command's
// credentials for the selected cluster.
func markForeign(files []checkEntry, own *pki.Keypair) {
	for i := range files {
		entry := &files[i]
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

// doubts returns the reasons why a node of the directory's cluster may lack its files, or may not start with them.
func (s *standing) doubts() []string {
	if s.askErr != nil {
		return []string{fmt.Sprintf("the files of the nodes are unknown, because cluster %s could not be asked", s.target)}
	}

	doubts := findingTexts(finding.CertFiles, authority.Statuses(s.Members))
	backlog := s.Backlog()
	for _, m := range backlog.Unknown {
		doubts = append(doubts, "the files of node "+m.Node+" are unknown, because it does not answer")
	}
	if s.IsRotating() {
		return doubts // The rotation decides when a node gets its files.
	}

	for _, m := range slices.Concat(backlog.Certificate, backlog.Key, backlog.Bundle) {
		doubts = append(doubts, "node "+m.Node+" lacks its newest files from "+s.Dir)
	}
	return doubts
}

// noteChecked prints what `certs check` has learned about a directory as a whole.
func (s *standing) noteChecked() {
	switch {
	case s.isOtherSystem():
		s.notes.Notef("note: only the files were checked; `tidal certs check %s` asks the nodes", s.clusterFlags())
	case !s.hasCluster():
		s.notes.Notef("note: no context uses the authority in %s, so only its files were checked", s.Dir)
	}
	s.noteBacklog()
	s.noteFormer(s.Former())
}
