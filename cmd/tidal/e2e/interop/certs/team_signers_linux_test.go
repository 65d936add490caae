package certs_test

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"tidal/cmd/tidal/e2e/harness/foreign"
	"tidal/cmd/tidal/e2e/harness/rig"
	"tidal/cmd/tidal/e2e/tier"
)

func TestSignersOfTheManualRenewARealEtcd(t *testing.T) {
	tier.SkipBelow(t, tier.Release)
	t.Parallel()

	// Each function prepares a folder with ca.pem, and returns the environment of its program.
	for program, prepare := range map[string]func(t *testing.T, dir string) string{
		"openssl": prepareOpenSSL, "cfssl": prepareCfssl, "vault": prepareVault, "step": prepareStepCA,
	} {
		t.Run(program, func(t *testing.T) {
			t.Parallel()
			dir := t.TempDir()
			example := strings.ReplaceAll(exampleOnRenewalPage(t, `(?m)^sign = "(`+program+` .*)"$`), "/srv/ca", dir)
			authority := teamAuthority{root: filepath.Join(dir, "ca.pem"), signer: prepare(t, dir) + example}
			etcd := startTeamEtcd(t, authority, authority, authority)
			etcd.describeWithSigners(authority.signer, authority.signer)
			peerFile := filepath.Join(etcd.Dir, "tls", "c", "peer.crt")
			former := etcd.certificate(peerFile)

			etcd.certsCommand(0, "renew", "--all")
			if etcd.certificate(peerFile).Equal(former) {
				t.Error("the certificate was not renewed")
			}

			// Only a restart makes the members connect to each other again.
			etcd.Loop(t, etcd.All[:1])
		})
	}
}

// exportWith returns shell commands that put a program on the PATH, and set further variables.
func exportWith(t *testing.T, program, variables string) string {
	t.Helper()
	return fmt.Sprintf(`export PATH="%s:$PATH" %s; `, filepath.Dir(rig.Foreign(t, program)), variables)
}

func prepareOpenSSL(t *testing.T, dir string) string {
	t.Helper()
	runScript(t, dir, "cp "+filepath.Dir(newOpenSSLAuthority(t, "team").root)+"/*.pem .")
	return ""
}

func prepareCfssl(t *testing.T, dir string) string {
	t.Helper()
	const config = `{"signing": {"default": {"expiry": "8760h"}, "profiles": {"etcd":
		{"expiry": "8760h", "usages": ["signing", "key encipherment", "server auth", "client auth"]}}}}`
	foreign.WriteFile(t, filepath.Join(dir, "config.json"), config, 0o600)

	rig.Foreign(t, "cfssljson")
	environment := exportWith(t, "cfssl", "")
	runScript(t, dir, environment+`echo '{"CN": "team"}' | cfssl gencert -initca - | cfssljson -bare ca`)
	return environment
}

// prepareVault signs with an intermediate, so that the chain matters.
func prepareVault(t *testing.T, dir string) string {
	t.Helper()
	address := rig.FreePorts(t, 1)[0]
	vault := rig.Foreign(t, "vault")
	foreign.WriteFile(t, filepath.Join(dir, "vault.hcl"), "disable_clustering = true\n", 0o600)
	rig.LaunchForeign(t, vault, "server", "-dev", "-dev-no-store-token", "-dev-root-token-id=test", "-dev-listen-address="+address, "-config="+dir+"/vault.hcl")

	environment := exportWith(t, "vault", "VAULT_TOKEN=test VAULT_ADDR=http://"+address)
	rig.Eventually(t, time.Minute, func() error { return rig.Run("sh", "-c", environment+"vault secrets list") })
	runScript(t, dir, environment+`
		for path in root pki; do vault secrets enable -path=$path -max-lease-ttl=87600h pki; done
		vault write -field=certificate root/root/generate/internal common_name=root ttl=87600h >ca.pem
		vault write -field=csr pki/intermediate/generate/internal common_name=team |
			vault write -field=certificate root/root/sign-intermediate csr=- ttl=43800h |
			vault write pki/intermediate/set-signed certificate=-
		vault write pki/roles/etcd allow_any_name=true`)
	return environment
}

func prepareStepCA(t *testing.T, dir string) string {
	t.Helper()
	environment := exportWith(t, "step", "STEPPATH="+dir)
	runScript(t, dir, environment+`echo secret >password
		step ca init --deployment-type standalone --name Team --dns 127.0.0.1 --provisioner ops --password-file password --address `+rig.FreePorts(t, 1)[0]+`
		sed -i 's/"authority": {/& "claims": {"maxTLSCertDuration": "2160h"},/' config/ca.json
		cp certs/root_ca.crt ca.pem`)

	rig.LaunchForeign(t, "env", "STEPPATH="+dir, rig.Foreign(t, "step-ca"), dir+"/config/ca.json", "--password-file", dir+"/password")
	rig.Eventually(t, time.Minute, func() error { return rig.Run("sh", "-c", environment+"step ca health") })
	return environment
}
