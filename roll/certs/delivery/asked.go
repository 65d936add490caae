package delivery

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"tidal/node/kit/fault"
	"tidal/node/kit/files"
	"tidal/pki/certrules"
)

// askedFolder lists what a renewal under tls.sign was asked to renew, until that is done or its roll is aborted. It has
// a file for each such holder, with the certificate to replace. The file is empty if that could not be read.
//
// tidal's own authority needs no such list, because its folder has each certificate that should be in use.
const askedFolder = "asked"

func (f *folder) askedPath(h holder) string {
	return filepath.Join(f.dir, askedFolder, fileNameFor(h.ID)+".crt")
}

func (f *folder) isAsked(h holder) bool {
	_, err := os.Stat(f.askedPath(h))
	return err == nil
}

// ask puts a holder on the list.
func (f *folder) ask(found *inspection) error {
	if !found.hasFiles() {
		return writePrivateFile(f.askedPath(found.holder), nil)
	}
	return writePrivateFile(f.askedPath(found.holder), certrules.EncodePEM(found.installed.leaf()))
}

func (f *folder) forgetAsked(h holder) error {
	if err := os.Remove(f.askedPath(h)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fault.WithCode(fault.Config, err)
	}
	return nil
}

func (f *folder) forgetAskedExcept(kept, all []holder) error {
	var failures []error
	for _, h := range all {
		if !slices.ContainsFunc(kept, func(other holder) bool { return other.ID == h.ID }) {
			failures = append(failures, f.forgetAsked(h))
		}
	}
	return errors.Join(failures...)
}

// awaitsRenewal reports whether a holder is on the list, and is not known to have another certificate by now.
func (f *folder) awaitsRenewal(found *inspection) bool {
	if !f.isAsked(found.holder) {
		return false
	}
	text, _ := files.ReadLimited(f.askedPath(found.holder), maxFile) // A record that cannot be read proves no renewal.
	toReplace, err := parseCertificates(text)
	return err != nil || !found.hasFiles() || found.installed.leaf().Equal(toReplace[0])
}

// settleAsked takes the renewed holders off the list, and returns an error that names each of the others.
func (f *folder) settleAsked(ctx context.Context, holders []holder) error {
	asked := slices.DeleteFunc(slices.Clone(holders), func(h holder) bool { return !f.isAsked(h) })
	failures := concurrently(asked, func(h holder) error {
		installed, err := h.readFiles(ctx)
		if err != nil {
			return fmt.Errorf("%s is not known to be renewed: %w", h, err)
		}
		if installed.isUnconfirmed || f.awaitsRenewal(&inspection{holder: h, installed: installed}) {
			return fmt.Errorf("%s was to be renewed, and is not", h)
		}
		return f.forgetAsked(h)
	})
	return errors.Join(failures...)
}
