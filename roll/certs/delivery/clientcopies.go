package delivery

import (
	"crypto/x509"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"tidal/node/kit/fault"
	"tidal/node/kit/files"
	"tidal/pki"
	"tidal/pki/certrules"
)

// copiesFolder has a file NAME.crt with the certificate that each client was last known to have. A renewal
// in the folder does not reach a client, so it must not end the warning about that client's expiry.
const copiesFolder = "confirmed"

// StateNotConfirmed is the state of a client whose newest certificate nobody has confirmed. A job may have copied it,
// so the dates of the former one prove nothing.
const StateNotConfirmed pki.State = "not confirmed"

func (s *System) copyPath(client string) string {
	return filepath.Join(s.Dir, copiesFolder, client+".crt")
}

// namesIn returns the names of the entries in a part of the folder, which need not exist.
func (s *System) namesIn(part string) ([]string, error) {
	entries, err := os.ReadDir(filepath.Join(s.Dir, part))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fault.WithCode(fault.Config, err)
	}

	var names []string
	for _, entry := range entries {
		names = append(names, entry.Name())
	}
	return names, nil
}

// needsNoCopying reports whether a client gets its certificate without the operator, because tidal
// delivers it, or because it is the recipe's own and is read in the folder.
func (s *System) needsNoCopying(client string) bool {
	isDelivered := slices.ContainsFunc(holdersOf(s.Cluster), func(h holder) bool { return h.IsClient() && h.Name == client })
	return isDelivered || files.AreSame(s.Target.Cert, pki.ClientFiles(s.Dir, client).Cert)
}

// rememberCopies records that the clients have the certificates that are now in the folder. Unless
// areConfirmed is set, it does so only for those of which nothing is known yet.
func (s *System) rememberCopies(areConfirmed bool) error {
	clients, err := s.namesIn("clients")
	if err != nil {
		return err
	}

	for _, client := range clients {
		keepsRecord := files.Exists(s.copyPath(client)) && !areConfirmed
		issued, unreadable := pki.ReadCert(pki.ClientFiles(s.Dir, client).Cert) // `certs check` reports a broken file.
		if keepsRecord || unreadable != nil || s.needsNoCopying(client) {
			continue
		}
		if err = writePrivateFile(s.copyPath(client), certrules.EncodePEM(issued)); err != nil {
			return err
		}
	}
	return nil
}

// ConfirmCopy records that a client uses the certificate in a file, and returns its description. An empty
// path stands for the client's certificate in the folder.
func (s *System) ConfirmCopy(client, path string) (pki.Entry, error) {
	if err := checkClientName(client); err != nil {
		return pki.Entry{}, err
	}
	if s.needsNoCopying(client) {
		return pki.Entry{}, refusef("to watch a further copy, confirm it under another name with --file", "tidal reads the certificate of client %s itself", client)
	}

	if path == "" {
		path = pki.ClientFiles(s.Dir, client).Cert
		if _, err := os.Stat(path); err != nil {
			return pki.Entry{}, fault.WithHint(fault.Usagef("tidal has issued no certificate to client %s", client), "name a copy of its certificate with --file")
		}
	}

	certificate, err := pki.ReadCert(path)
	if err != nil {
		return pki.Entry{}, err
	}
	if certificate.IsCA || !mayDial(certificate) {
		return pki.Entry{}, refusef("name the file with the client's own certificate",
			"%s has the certificate of %q, which is an authority or a server, and no client", path, certificate.Subject)
	}

	s.warnOfAnotherIdentity(client, certificate)
	if err = writePrivateFile(s.copyPath(client), certrules.EncodePEM(certificate)); err != nil {
		return pki.Entry{}, err
	}
	return describe(kindClient, client, path, certificate).Entry, writePrivateFile(s.confirmationMarkerPath(), nil)
}

// warnOfAnotherIdentity notices a wrong file, which would hide the client's expiry. The operator may also intend the change.
func (s *System) warnOfAnotherIdentity(client string, confirmed *x509.Certificate) {
	former, err := pki.ReadCert(s.copyPath(client))
	if err == nil && !isSameIdentity(former, confirmed) {
		s.Notef("warning: client %s had a certificate for %q from %q, and this one is for %q from %q; check that the file is the right one",
			client, former.Subject, former.Issuer, confirmed.Subject, confirmed.Issuer)
	}
}

// RemoveCopy ends the watch over a client that no longer exists.
func (s *System) RemoveCopy(client string) error {
	if err := checkClientName(client); err != nil {
		return err
	}
	issued := pki.ClientFiles(s.Dir, client).Cert
	if _, err := os.Stat(issued); err == nil {
		return refusef("delete "+filepath.Dir(issued)+" first", "the folder still has a certificate for client %s, which would be renewed and watched again", client)
	}

	err := os.Remove(s.copyPath(client))
	if errors.Is(err, fs.ErrNotExist) {
		return fault.Usagef("no certificate of client %s is on record", client)
	}
	return err
}

func checkClientName(client string) error {
	if client == "" || strings.HasPrefix(client, ".") || strings.ContainsAny(client, `/\`) {
		return fault.Usagef("%q is no name of a client: want one word, such as apiserver", client)
	}
	return nil
}

func (s *System) confirmCommand(client string) string {
	return command("tidal", "certs", "confirm", client, "--cluster", s.Cluster.Config.Name)
}

// checkCopies judges the certificate that each client was last known to have. issued describes the files in the folder.
func (s *System) checkCopies(issued []pki.Entry) ([]*Checked, error) {
	names, err := s.namesIn(copiesFolder)
	if err != nil {
		return nil, err
	}

	var all []*Checked
	for _, name := range names {
		client, isCertificate := strings.CutSuffix(name, ".crt")
		if !isCertificate || s.needsNoCopying(client) {
			continue
		}
		certificate, err := pki.ReadCert(s.copyPath(client))
		if err != nil {
			unreadable := unknown(kindClient, client, s.copyPath(client), err)
			unreadable.Hint = "record the client's certificate again: " + s.confirmCommand(client)
			all = append(all, unreadable)
			continue
		}

		checked := describe(kindClient, client, s.copyPath(client), certificate)
		checked.Hint = fmt.Sprintf("give client %s a new certificate, and then run: %s --file FILE", client, s.confirmCommand(client))

		if at := slices.IndexFunc(issued, func(e pki.Entry) bool { return e.Kind == kindClient && e.Name == client }); at >= 0 {
			if issued[at].Serial == checked.Serial || issued[at].State == pki.StateRevoked {
				continue // The entry of the folder says everything.
			}
			checked.State = StateNotConfirmed
			checked.IsLeftBehind = true
			checked.Issued = issued[at].Serial
			checked.Hint = fmt.Sprintf("copy the files in %s to client %s, and then run: %s", filepath.Dir(issued[at].Path), client, s.confirmCommand(client))
		}
		all = append(all, checked)
	}
	return all, nil
}

// confirmationMarker is an empty file in copiesFolder, which the first `certs confirm` writes. The records
// beside it prove no confirmation, because each renewal writes them too.
const confirmationMarker = "confirmed-by-operator"

func (s *System) confirmationMarkerPath() string {
	return filepath.Join(s.Dir, copiesFolder, confirmationMarker)
}

// TracksClients reports whether the operator has begun to confirm or deliver the certificates of clients.
// Until then, a job such as `tidal certs renew && COPY` may be what keeps the clients valid, and tidal
// cannot see its work.
//
// With tls.sign it is always true, because the folder then has no certificate that such a job could copy.
func (s *System) TracksClients() bool {
	deliversClients := slices.ContainsFunc(holdersOf(s.Cluster), holder.IsClient)
	return s.Cluster.Config.HasSigner() || deliversClients || files.Exists(s.confirmationMarkerPath()) || s.hasRecordFromOtherFile()
}

// hasRecordFromOtherFile recognises a `certs confirm --file` of release 0.7.0, which wrote no marker. A renewal
// records only the folder's own clients, whose certificates have the client's name or no common name.
func (s *System) hasRecordFromOtherFile() bool {
	names, _ := s.namesIn(copiesFolder) // Check reports a folder that cannot be read.
	return slices.ContainsFunc(names, func(name string) bool {
		client := strings.TrimSuffix(name, ".crt")
		certificate, err := pki.ReadCert(s.copyPath(client))
		if err != nil {
			return false
		}
		commonName := certificate.Subject.CommonName
		return commonName != "" && commonName != client
	})
}
