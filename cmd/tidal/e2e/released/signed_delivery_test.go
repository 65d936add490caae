package released_test

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"tidal/cmd/tidal/e2e/harness/rig"
)

// signedDeliveryRecipe describes a deliverySite whose certificates come from its operator's own authority. With
// restart_for_trust, a renewal also notes the nodes' authorities in the folder renewals.
const signedDeliveryRecipe = `version = 1

[clusters.db]
kind = "generic"
ca = "authority/ca.crt"
cert = "operator/tls.crt"
key = "operator/tls.key"
quorum = 1
probe_limit = "1m"
ready = "https://{address}/ready"
incarnation = "https://{address}/incarnation"
restart = "false"
roll.settle = "0s"
values.home = "` + recordedFolder + `/{node}"
nodes.a.address = "ADDRESS_OF_A"
nodes.b.address = "ADDRESS_OF_B"

[clusters.db.tls]
sign = "sh ` + recordedFolder + `/authority/sign.sh"
install = "sh"
dir = "{home}/tls"
reload = "cd {home} && . ./reload.sh"
reload_limit = "1ms"
restart_for_trust = true
`

// signerScript signs for thirty years, so a recorded certificate is not due for twenty. Shorter lifetimes would not
// do, because tidal refuses to deliver a waiting certificate that has expired.
const signerScript = `cd "$(dirname "$0")"
exec openssl x509 -req -CA ca.crt -CAkey ca.key -copy_extensions copy -days 10957
`

// firstCertificatesScript makes a root for a hundred years, and the first files of the operator and of both nodes.
const firstCertificatesScript = `cd "$1"
new_key="-newkey ec -pkeyopt ec_paramgen_curve:P-256 -noenc"
openssl req -x509 $new_key -keyout authority/ca.key -out authority/ca.crt -subj /CN=team -days 36524

issue() {
	mkdir -p "$2"
	openssl req -new $new_key -keyout "$2/tls.key" -subj "/CN=$1" \
		-addext subjectAltName=IP:127.0.0.1 -addext extendedKeyUsage=serverAuth,clientAuth |
		sh authority/sign.sh >"$2/tls.crt"
}

issue operator operator
for node in a b; do
	issue $node $node/first
	cp authority/ca.crt $node/first/bundle.crt
	cp -Rp $node/first $node/tls
	cp -Rp $node/first $node/loaded
done
`

// newSignedDeliverySite returns a site whose nodes have their first certificates, and on which tidal has not run yet.
func newSignedDeliverySite(t *testing.T) *deliverySite {
	t.Helper()
	rig.Need(t, "openssl")
	site := newDeliverySite(t)

	must(t, os.Mkdir(site.path("authority"), 0o700))
	must(t, os.WriteFile(site.path("authority/sign.sh"), []byte(signerScript), 0o600))
	must(t, rig.Run("sh", "-ec", firstCertificatesScript, "sh", site.dir))

	recipe := site.toLocalValues().Replace(signedDeliveryRecipe)
	must(t, os.WriteFile(site.path("config.toml"), []byte(recipe), 0o600))
	for _, node := range deliveryNodes {
		site.setReload(t, node, workingReload)
	}
	return site
}

// recordFinishedSignedDelivery records the nodes and their operator's folder after a renewal under tls.sign.
func recordFinishedSignedDelivery(t *testing.T, path string) {
	t.Helper()
	site := newSignedDeliverySite(t)

	site.tidal(t, "certs renew --all", 0, "roll 1 is done")
	site.save(t, path)
}

// recordPausedSignedDelivery records a renewal under tls.sign that has finished node a. It has paused at node b, which
// ignored its reload. The new key and certificate of that node wait in the operator's folder renewals.
func recordPausedSignedDelivery(t *testing.T, path string) {
	t.Helper()
	site := newSignedDeliverySite(t)

	site.setReload(t, "b", "true")
	site.tidal(t, "certs renew --all", 8, "node b .*former files are back")
	site.setReload(t, "b", workingReload)
	site.save(t, path)
}

func TestReleasedSignedDeliveriesAreCheckedAndRenewedAgain(t *testing.T) {
	t.Parallel()
	forEachRecord(t, "signed-delivery-finished.zip", checkFinishedSignedDelivery)
}

func TestReleasedSignedDeliveriesResumeAndFinish(t *testing.T) {
	t.Parallel()
	forEachRecord(t, "signed-delivery-paused.zip", checkPausedSignedDelivery)
}

func checkFinishedSignedDelivery(t *testing.T, path string) {
	t.Helper()
	rig.Need(t, "openssl")
	site := openDeliverySite(t, path)
	servedBefore := site.servedCertificates(t)

	site.tidal(t, "certs check", 0, `served +a +ok`)
	site.tidal(t, "certs renew", 0, "no certificate is due")
	site.wantNewCertificatesOn(t, nil, servedBefore)

	site.tidal(t, "certs renew --all", 0, "roll 2 is done")
	site.wantNewCertificatesOn(t, deliveryNodes, servedBefore)
	site.wantSoundNodeFolders(t)
	site.wantNoWaitingKey(t)
}

// checkPausedSignedDelivery finishes the renewal with each of the two commands that can do so.
func checkPausedSignedDelivery(t *testing.T, path string) {
	t.Helper()

	t.Run("certs renew", func(t *testing.T) {
		rig.Need(t, "openssl")
		site := openDeliverySite(t, path)
		servedBefore := site.servedCertificates(t)

		site.tidal(t, "certs renew", 0, "roll 1 is done")
		site.wantNewCertificatesOn(t, []string{"b"}, servedBefore)
		site.wantSoundNodeFolders(t)
		site.wantNoWaitingKey(t)
	})

	t.Run("roll resume", func(t *testing.T) {
		site := openDeliverySite(t, path)
		servedBefore := site.servedCertificates(t)

		// Without the signer, a new certificate can only be the one that the release has left waiting.
		must(t, os.Remove(site.path("authority/ca.key")))

		site.tidal(t, "roll resume", 0, "roll 1 is done")
		site.wantNewCertificatesOn(t, []string{"b"}, servedBefore)
		site.wantSoundNodeFolders(t)
	})
}

// servedCertificates returns the certificate that each node's server presents.
func (s *deliverySite) servedCertificates(t *testing.T) map[string]*x509.Certificate {
	t.Helper()
	served := map[string]*x509.Certificate{}
	for _, node := range deliveryNodes {
		served[node] = rig.LeafIn(t, s.path(node, "loaded"))
	}
	return served
}

// wantNewCertificatesOn requires that these nodes serve another certificate than before, and that no others do.
func (s *deliverySite) wantNewCertificatesOn(t *testing.T, wantedNodes []string, servedBefore map[string]*x509.Certificate) {
	t.Helper()
	servedNow := s.servedCertificates(t)

	var renewedNodes []string
	for _, node := range deliveryNodes {
		if !servedNow[node].Equal(servedBefore[node]) {
			renewedNodes = append(renewedNodes, node)
		}
	}

	if !slices.Equal(renewedNodes, wantedNodes) {
		t.Errorf("the nodes %v serve a new certificate, want %v", renewedNodes, wantedNodes)
	}
}

// wantSoundNodeFolders requires that each node would start again with the files that it serves now, and that it still
// has its original files. Their place within the node's folder does not matter.
func (s *deliverySite) wantSoundNodeFolders(t *testing.T) {
	t.Helper()
	s.tidal(t, "certs check", 0, `served +b +ok`)

	for _, node := range deliveryNodes {
		_, err := tls.LoadX509KeyPair(s.path(node, "tls/tls.crt"), s.path(node, "tls/tls.key"))
		must(t, err)
		wantSameContentAndMode(t, s.path(node, "tls/bundle.crt"), s.path(node, "first/bundle.crt"))

		contentsOnNode := contentsOfFilesBelow(t, s.path(node, "tls"))
		for _, name := range []string{"tls.crt", "tls.key"} {
			wantSameContentAndMode(t, s.path(node, "tls", name), s.path(node, "loaded", name))

			original, err := os.ReadFile(s.path(node, "first", name))
			must(t, err)
			isOriginal := func(content []byte) bool { return bytes.Equal(content, original) }
			if !slices.ContainsFunc(contentsOnNode, isOriginal) {
				t.Errorf("node %s has lost its original %s", node, name)
			}
		}
	}
}

// wantNoWaitingKey requires that no private key of a node is left with the operator.
func (s *deliverySite) wantNoWaitingKey(t *testing.T) {
	t.Helper()
	for _, content := range contentsOfFilesBelow(t, s.path("renewals")) {
		if bytes.Contains(content, []byte("PRIVATE KEY")) {
			t.Error("the operator's folder renewals still has a private key")
		}
	}
}

// contentsOfFilesBelow reads all regular files below a folder. It follows no links.
func contentsOfFilesBelow(t *testing.T, dir string) [][]byte {
	t.Helper()
	var contents [][]byte
	err := filepath.WalkDir(dir, func(path string, entry fs.DirEntry, walkErr error) error {
		if walkErr != nil || !entry.Type().IsRegular() {
			return walkErr
		}

		content, readErr := os.ReadFile(path)
		contents = append(contents, content)
		return readErr
	})
	must(t, err)
	return contents
}
