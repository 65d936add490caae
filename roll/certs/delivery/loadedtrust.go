package delivery

// A process goes by the authorities that it has loaded. If the team renews its authority, the nodes' files look fine,
// while their processes go on with the authority that is about to expire. No handshake shows that beforehand, so each
// renewal records which authorities a process had when tidal first saw it, or last reloaded it.

import (
	"bytes"
	"context"
	"crypto/sha256"
	"crypto/x509"
	"encoding/hex"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"time"

	"tidal/node/kit/fault"
	"tidal/pki/certchain"
	"tidal/pki/certrules"
)

// loadedFolder has a folder for each holder, with one file of authorities that is named after the node's process.
const loadedFolder = "loaded"

// loadedTrustPath returns the file that records the authorities of a holder's present process. It returns "" for a
// client, and if the process is unknown.
func (f *folder) loadedTrustPath(ctx context.Context, h holder) string {
	if h.IsClient() {
		return ""
	}
	incarnation := h.cluster.Probe(ctx, h.Node).Incarnation
	if incarnation == "" {
		return ""
	}
	pathFor := func(spelling string) string {
		return filepath.Join(f.dir, loadedFolder, fileNameFor(h.ID), fileNameFor(spelling)+".crt")
	}

	// A recipe that was converted since the record has spelt etcd's start time with an exponent, as in 1.79909169504e+09.
	if startTime, err := strconv.ParseFloat(incarnation, 64); err == nil {
		formerPath := pathFor(strconv.FormatFloat(startTime, 'g', -1, 64))
		if _, err = os.Stat(formerPath); err == nil {
			return formerPath
		}
	}
	return pathFor(incarnation)
}

func fileNameFor(text string) string {
	sum := sha256.Sum256([]byte(text))
	return hex.EncodeToString(sum[:])
}

// rememberLoadedTrust records a node's authorities, unless its present process is on record already.
func (f *folder) rememberLoadedTrust(ctx context.Context, found *inspection) error {
	if len(found.installed.bundles) == 0 {
		return nil
	}
	path := f.loadedTrustPath(ctx, found.holder)
	if _, err := os.Stat(path); path == "" || err == nil {
		return nil
	}

	if err := os.RemoveAll(filepath.Dir(path)); err != nil { // It has the record of a former process.
		return fault.WithCode(fault.Config, err)
	}
	return writePrivateFile(path, certrules.EncodePEM(slices.Concat(found.installed.bundles...)...))
}

// rememberReload records that a node has loaded the authorities in its files, as its new certificate has proven.
func (f *folder) rememberReload(ctx context.Context, found *inspection) error {
	if f.hasAuthority() || !found.reloadsTrust() {
		return nil
	}
	if err := os.RemoveAll(filepath.Join(f.dir, loadedFolder, fileNameFor(found.ID))); err != nil {
		return fault.WithCode(fault.Config, err)
	}
	return f.rememberLoadedTrust(ctx, found)
}

func (h holder) reloadsTrust() bool { return h.CanReload && !h.RestartForTrust }

// replacedTrust returns the authorities that have left a node's files, and that its process still needs. Either the
// node's chain depends on one, or the files have its successor.
func (f *folder) replacedTrust(ctx context.Context, h holder, installed installedFiles) ([]*x509.Certificate, error) {
	if len(installed.bundles) == 0 {
		return nil, nil
	}
	path := f.loadedTrustPath(ctx, h)
	if path == "" {
		return nil, nil
	}
	loaded, err := certchain.Read(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}

	chain := installed.longestChain()
	inFiles := slices.Concat(installed.bundles...)
	needed := certchain.AuthoritiesAbove(chain[0], slices.Concat(chain[1:], loaded))
	return slices.DeleteFunc(certchain.Without(loaded, inFiles), func(ca *x509.Certificate) bool {
		hasSameSubject := func(other *x509.Certificate) bool { return bytes.Equal(other.RawSubject, ca.RawSubject) }
		isRenewed := slices.ContainsFunc(certchain.Without(inFiles, loaded), hasSameSubject)
		hasLoadedSuccessor := slices.ContainsFunc(loaded, func(other *x509.Certificate) bool {
			return hasSameSubject(other) && other.NotAfter.After(ca.NotAfter)
		})
		return hasLoadedSuccessor || (!isRenewed && !slices.ContainsFunc(needed, hasSameSubject))
	}), nil
}

// awaitsReloadOfTrust reports whether a reload would give a node the successor of an authority. Such a node is renewed,
// because only a new serial number proves a reload. Patroni does not even read its authorities again without one.
func (f *folder) awaitsReloadOfTrust(ctx context.Context, found *inspection) bool {
	if !found.reloadsTrust() {
		return false
	}
	replaced, _ := f.replacedTrust(ctx, found.holder, found.installed) // The check reports a record that cannot be read.
	return len(replaced) > 0
}

// hasLoadedExpiredTrust reports whether a node refuses tidal, and may do so because it still has an expired authority.
// Without a record, only the refusal at all of its addresses shows that.
func (f *folder) hasLoadedExpiredTrust(ctx context.Context, found *inspection) bool {
	admitsRecipe := slices.ContainsFunc(found.endpoints, func(e endpoint) bool { return e.refusal == nil })
	if f.hasAuthority() || found.Name != "" || !found.reloadsTrust() {
		return false
	}
	if len(found.endpoints) > 0 && !admitsRecipe {
		return true
	}

	replaced, _ := f.replacedTrust(ctx, found.holder, found.installed) // The check reports a record that cannot be read.
	return slices.ContainsFunc(replaced, func(ca *x509.Certificate) bool { return time.Now().After(ca.NotAfter) })
}

// checkLoadedTrust judges the authorities that have left a node's files, and that its process still goes by.
func (c checker) checkLoadedTrust(ctx context.Context, h holder, installed installedFiles) []*Checked {
	replaced, err := c.folder.replacedTrust(ctx, h, installed)
	if err != nil {
		return []*Checked{unknown(kindAuthority, h.Node, filepath.Join(c.folder.dir, loadedFolder), err)}
	}

	var all []*Checked
	for _, ca := range replaced {
		checked := describeAuthority(ca, "the process of node "+h.Node, h.cluster)
		checked.Hint = "the nodes read their authorities only when they start, so restart them: " + restartCommand(h.cluster)
		if h.reloadsTrust() {
			checked.Hint = "the nodes are not known to have read their new authorities; this renews and reloads them: " + renewCommand(h.cluster)
		}
		all = append(all, checked)
	}
	return all
}
