package certs_test

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	cryptorand "crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"fmt"
	"math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"tidal/cmd/tidal/e2e/harness/foreign"
	"tidal/cmd/tidal/e2e/harness/foreign/site"
	"tidal/cmd/tidal/e2e/harness/rig"
	"tidal/cmd/tidal/e2e/tier"
	"tidal/node/kit/sleep"
	"tidal/pki"
	"tidal/pki/certrules"
	"tidal/roll/contexts"
)

// These are the things that a team does to its authority before a renewal.
const (
	renewsIntermediate   = "renews the intermediate"
	replacesIntermediate = "replaces the intermediate"
	replacesRoot         = "replaces the root"
)

// hierarchyChange is one round of the test.
type hierarchyChange struct {
	kind        string
	printsChain bool
	// isPublished is set if the intermediate is added to the files of the nodes and of the recipe. No node loads it.
	isPublished bool
	keepsKey    bool
}

// hierarchy is a real cluster under a root and an intermediate. Its clients trust only roots.
type hierarchy struct {
	*certifiedSystem

	binary             string
	root, intermediate tls.Certificate
	made               int // This is the number of new authorities.
}

func TestEverybodyConnectsAgainAfterARenewalInADrawnHierarchy(t *testing.T) {
	tier.SkipBelow(t, tier.Release)
	t.Parallel()
	starts := []func(*testing.T) *site.Cluster{site.StartEtcd, site.StartNATS, site.StartValkey, site.StartPatroni}

	for seed := range tier.Seeds(t, 1, 1, 4) {
		for i, profile := range []string{"etcd", "nats", "valkey", "patroni"} {
			t.Run(fmt.Sprintf("seed %d/%s", seed, profile), func(t *testing.T) {
				t.Parallel()
				random := rand.New(rand.NewPCG(seed, uint64(i)))
				toss := func() bool { return random.IntN(2) == 0 }
				h := newHierarchy(t, profile, starts[i](t), rig.Binary(t))

				acceptsLoneIntermediate := profile == "etcd" || profile == "nats" // OpenSSL needs the root.
				if acceptsLoneIntermediate && toss() {
					h.trustOnlyTheIntermediate()
				}

				// Each run replaces the intermediate, and draws a second change. The signer prints its chain in one of them.
				kinds := []string{replacesIntermediate, []string{renewsIntermediate, replacesRoot}[random.IntN(2)]}
				random.Shuffle(len(kinds), func(a, b int) { kinds[a], kinds[b] = kinds[b], kinds[a] })
				roundWithChain := random.IntN(len(kinds))
				for round, kind := range kinds {
					h.renewAfter(hierarchyChange{kind: kind, printsChain: round == roundWithChain, isPublished: toss(), keepsKey: toss()})
					h.must(h.reconnectEverybody(3 * time.Minute))
				}
			})
		}
	}
}

// This is the control of the test above.
func TestRelease070LocksOutPeersAndClientsInAHierarchy(t *testing.T) {
	tier.SkipBelow(t, tier.Soak)
	t.Parallel()

	for _, victims := range []string{"peers", "clients"} {
		t.Run(victims, func(t *testing.T) {
			t.Parallel()
			h := newHierarchy(t, "etcd", site.StartEtcd(t), rig.Foreign(t, "tidal-0.7.0"))
			if victims == "peers" {
				h.trustOnlyTheIntermediate()
			}

			h.renewAfter(hierarchyChange{kind: replacesIntermediate, printsChain: victims == "peers", isPublished: true})
			err := h.reconnectEverybody(15 * time.Second)
			if err == nil {
				t.Fatal("everybody connects again, so the test cannot see this fault")
			}
			t.Log(err)
		})
	}
}

// newHierarchy takes the root and the intermediate with which the cluster has started for those of a team.
func newHierarchy(t *testing.T, profile string, system *site.Cluster, binary string) *hierarchy {
	t.Helper()
	h := &hierarchy{certifiedSystem: &certifiedSystem{Cluster: system, t: t, profile: profile}, binary: binary}
	h.ShareSSHConnections(t)

	load := func(name string) tls.Certificate {
		pair, err := tls.LoadX509KeyPair(filepath.Join(h.Certs, "ca", name+".crt"), filepath.Join(h.Certs, "ca", name+".key"))
		h.must(err)
		return pair
	}
	h.root = load("root")
	h.intermediate = load("intermediate")
	h.trustRootInClients()

	signer := fmt.Sprintf("cd %s && openssl x509 -req -copy_extensions copy -days 90 -CA signing.crt -CAkey signing.key && cat printed.crt", h.Dir)
	h.Flags = append(h.Flags, "--set=tls_dir="+h.TLSDir, "--set=tls_sign="+signer)
	h.PrintFile(t, binary, profile)
	h.editRecipe(`(?m)^profile = .*`, `profile = "`+profile+`"`+patientBuiltInProfile)
	h.editRecipe(`(?m)^stall =`, "settle = \"1s\"\nstall =")
	h.AwaitPlan(t)
	return h
}

func (h *hierarchy) appendTo(path string, certificate *x509.Certificate) {
	file, err := os.OpenFile(path, os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o600)
	h.must(err)
	_, err = file.Write(certrules.EncodePEM(certificate))
	h.must(err)
	h.must(file.Close())
}

func (h *hierarchy) trustRootInClients() {
	files := pki.ClientFiles(h.Certs, "admin")
	files.CA = filepath.Join(h.Dir, "roots.crt")
	h.appendTo(files.CA, h.root.Leaf)

	var err error
	h.TLS, err = contexts.ClientTLS(files)
	h.must(err)
}

func (h *hierarchy) publish(authority *x509.Certificate) {
	h.appendTo(filepath.Join(h.Certs, "bundle.crt"), authority)
	for _, s := range h.All {
		bundle, _, _ := h.Files(s)
		h.appendTo(bundle, authority)
	}
}

func (h *hierarchy) trustOnlyTheIntermediate() {
	h.t.Log("the nodes trust only the intermediate")
	for _, s := range h.All {
		bundle, _, _ := h.Files(s)
		foreign.WriteFile(h.t, bundle, string(certrules.EncodePEM(h.intermediate.Leaf)), 0o600)
	}
	h.Loop(h.t, h.All)
	h.AwaitPlan(h.t)
}

// certify returns an authority that lasts longer than all before it. Without a former one it has a new name and key,
// and without a parent it is a root.
func (h *hierarchy) certify(former, parent *tls.Certificate) tls.Certificate {
	h.made++
	template := &x509.Certificate{
		Subject:   pkix.Name{CommonName: fmt.Sprint("authority ", h.made)},
		NotBefore: time.Now().Add(-time.Hour), NotAfter: h.intermediate.Leaf.NotAfter.Add(time.Hour),
		IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign,
	}
	var key crypto.Signer
	key, err := ecdsa.GenerateKey(elliptic.P256(), cryptorand.Reader)
	h.must(err)

	if former != nil {
		template.RawSubject = former.Leaf.RawSubject
		template.SubjectKeyId = former.Leaf.SubjectKeyId
		key, _ = former.PrivateKey.(crypto.Signer)
	}
	if parent == nil {
		parent = &tls.Certificate{Leaf: template, PrivateKey: key}
	}

	encoded, err := x509.CreateCertificate(cryptorand.Reader, template, parent.Leaf, key.Public(), parent.PrivateKey)
	h.must(err)
	certificate, err := x509.ParseCertificate(encoded)
	h.must(err)
	return tls.Certificate{Leaf: certificate, PrivateKey: key}
}

func (h *hierarchy) changeAuthority(change hierarchyChange) {
	var former *tls.Certificate
	switch change.kind {
	case renewsIntermediate:
		former = &h.intermediate
	case replacesRoot:
		h.root = h.certify(nil, nil)
		h.publish(h.root.Leaf)
		h.trustRootInClients()
	}
	h.intermediate = h.certify(former, &h.root)
	if change.isPublished {
		h.publish(h.intermediate.Leaf)
	}

	key, err := x509.MarshalPKCS8PrivateKey(h.intermediate.PrivateKey)
	h.must(err)
	foreign.WriteFile(h.t, filepath.Join(h.Dir, "signing.key"), string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key})), 0o600)
	foreign.WriteFile(h.t, filepath.Join(h.Dir, "signing.crt"), string(certrules.EncodePEM(h.intermediate.Leaf)), 0o600)
	foreign.WriteFile(h.t, filepath.Join(h.Dir, "printed.crt"), "", 0o600)
	if change.printsChain {
		h.appendTo(filepath.Join(h.Dir, "printed.crt"), h.intermediate.Leaf)
	}
}

// renewAfter changes the authority, and renews. It follows the advice of each refusal until the exit code is 0.
func (h *hierarchy) renewAfter(change hierarchyChange) {
	h.t.Logf("the team %s: %+v", change.kind, change)
	h.changeAuthority(change)
	if change.keepsKey {
		defer h.editRecipe(`(?m)^install =`, "keep_key = true\ninstall =")()
	}
	_, watched, _ := h.Files(h.All[0])
	former := h.certificate(watched)

	args := []string{"certs", "renew", "--cluster", h.profile, "--all"}
	for range 5 {
		code, _, talk := h.Run(h.t, h.binary, args...)
		h.t.Logf("exit %d\n%s", code, talk)
		says := func(text string) bool { return strings.Contains(string(talk), text) }
		isRenewed := !h.certificate(watched).Equal(former)

		switch {
		case code == 0 && isRenewed:
			return
		case code != 7 || isRenewed:
			h.t.Fatal("want either a renewal, or a refusal that changes nothing")
		case says("the signer must print the chain"):
			h.appendTo(filepath.Join(h.Dir, "printed.crt"), h.intermediate.Leaf)
		case says("would refuse it"):
			h.publish(h.intermediate.Leaf)
		case says("add --force") && change.kind == replacesRoot:
			args = append(args, "--force")
		case says("after `tidal roll"):
			h.Roll(h.t)
			h.AwaitPlan(h.t)
		default:
			h.t.Fatal("this refusal is a false alarm")
		}
	}
	h.t.Fatal("the advice goes in a circle")
}

// reconnectEverybody restarts all nodes but one, which cuts every connection between them. Each must rejoin, and new
// clients that trust only the roots must be served.
func (h *hierarchy) reconnectEverybody(patience time.Duration) error {
	within := func(what string, try func() error) error {
		deadline := time.Now().Add(patience)
		for {
			err := try()
			if err == nil {
				return nil
			}
			if time.Now().After(deadline) || !sleep.For(h.t.Context(), 300*time.Millisecond) {
				return fmt.Errorf("%s: %w", what, err)
			}
		}
	}

	spared := h.nodeToSpare()
	for _, s := range h.All {
		if s != spared {
			s.Stop()
			h.must(s.Start())
		}
		if err := within("node "+s.ID, func() error { return h.Ready(s) }); err != nil {
			return err
		}
	}

	client := h.Client(0)
	defer client.Close()
	if err := within("a new client", client.Write); err != nil {
		return err
	}
	return within("the cluster", func() error {
		if code, out, talk := h.Tidal(h.t, "roll", "--dry-run"); code != 0 {
			return fmt.Errorf("exit %d\n%s%s", code, out, talk)
		}
		return nil
	})
}

// nodeToSpare is Patroni's leader, whose plain restart could make a replica diverge.
func (h *hierarchy) nodeToSpare() *foreign.Service {
	if h.profile != "patroni" {
		return h.All[len(h.All)-1]
	}

	port := strings.TrimPrefix(h.Flags[1], "port=")
	at := slices.IndexFunc(h.All, func(s *foreign.Service) bool { return h.HTTPS(http.MethodGet, s.Host+":"+port+"/leader", "") == nil })
	if at < 0 {
		h.t.Fatal("no node answers as the leader")
	}
	return h.All[at]
}

func TestPinnedRoutesOfNATSKeepTheirKeys(t *testing.T) {
	tier.SkipBelow(t, tier.Release)
	t.Parallel()
	h := newHierarchy(t, "nats", site.StartNATS(t), rig.Binary(t))
	h.changeAuthority(hierarchyChange{kind: renewsIntermediate})

	runScript(t, h.Dir, `for file in tls/?/tls.crt; do
			pins="${pins:-}\"$(openssl x509 -in $file -noout -pubkey | openssl pkey -pubin -outform DER | sha256sum | cut -c-64)\" "
		done
		sed -i "/^cluster/s/verify: true/&, pinned_certs: [$(echo $pins | tr ' ' ,)]/" ?.conf`)
	h.Loop(t, h.All)
	h.AwaitPlan(t)
	h.wantMessage(7, "set keep_key = true", "renew", "--all")

	h.editRecipe(`(?m)^install =`, "keep_key = true\ninstall =")
	h.certsCommand(0, "renew", "--all")
	h.must(h.reconnectEverybody(3 * time.Minute))
}
