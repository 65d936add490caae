package delivery_test

import (
	"encoding/pem"
	"slices"
	"strings"
	"testing"

	"tidal/node/kit/fault"
	"tidal/pki"
)

// These are the settings that `openssl x509` appends for -addtrust clientAuth and for -addreject clientAuth.
const (
	trustsClients  = "\x30\x0c\x30\x0a\x06\x08\x2b\x06\x01\x05\x05\x07\x03\x02"
	rejectsClients = "\x30\x0c\xa0\x0a\x06\x08\x2b\x06\x01\x05\x05\x07\x03\x02"
)

// otherRootAs returns the root of another authority as a block of some type.
func (s *site) otherRootAs(blockType, settings string) string {
	s.generate("other", 0)
	root, err := pki.ReadCert(s.path("other/ca/root.crt"))
	s.must(err)
	return string(pem.EncodeToMemory(&pem.Block{Type: blockType, Bytes: slices.Concat(root.Raw, []byte(settings))}))
}

func TestDeliveryKeepsAnAuthorityInAnyTypeOfBlock(t *testing.T) {
	t.Parallel()
	for blockType, settings := range map[string]string{"TRUSTED CERTIFICATE": trustsClients, "X509 CERTIFICATE": ""} {
		t.Run(blockType, func(t *testing.T) {
			t.Parallel()
			s := newSite(t, 0)
			s.write("b/tls/bundle.crt", s.read("b/tls/bundle.crt")+s.otherRootAs(blockType, settings))
			s.tidal(renew+" --all", fault.Refused, "node b trusts the authority")
			s.wantUntouched()

			s.tidal("certs bundle add --dir "+s.path("certs")+" "+s.path("other/ca/root.crt"), fault.OK, "added")
			s.tidal(renew+" --all", fault.OK, "every node serves")
			s.wantRoots(2)
		})
	}
}

func TestDeliveryKeepsWhatItCannotReadOrRefusesToReplaceIt(t *testing.T) {
	t.Parallel()
	for name, block := range map[string]func(*site) string{
		"X509 CRL":            func(*site) string { return "-----BEGIN X509 CRL-----\nAAAA\n-----END X509 CRL-----\n" },
		"CERTIFICATE":         func(*site) string { return "-----BEGIN CERTIFICATE-----\n!\n-----END CERTIFICATE-----\n" },
		"TRUSTED CERTIFICATE": func(s *site) string { return s.otherRootAs("TRUSTED CERTIFICATE", rejectsClients) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newSite(t, 0)
			unread := block(s)
			s.write("b/tls/bundle.crt", s.read("b/tls/bundle.crt")+unread)

			s.tidal(renew+" --all", fault.OK, "every node serves")
			s.generate("further", 0)
			s.tidal("certs bundle add --dir "+s.path("certs")+" "+s.path("further/ca/root.crt"), fault.OK, "added")
			s.tidal(renew, fault.Refused, `b/tls/bundle.crt has a block "`+name+`" that tidal cannot carry over`)
			if !strings.Contains(s.read("b/tls/bundle.crt"), unread) {
				t.Error("the block is lost")
			}

			s.tidal(renew+" --force", fault.OK, "every node serves")
			s.wantDelivered(0)
		})
	}
}
