package delivery

import (
	"os"
	"path/filepath"
	"slices"
	"strings"

	"tidal/pki"
)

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
	_, markerErr := os.Stat(s.confirmationMarkerPath())
	return s.Cluster.Config.HasSigner() || deliversClients || markerErr == nil || s.hasRecordFromOtherFile()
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
