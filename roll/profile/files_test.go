package profile_test

import (
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"

	"tidal/roll/profile"
	"tidal/roll/profile/systems"
	"tidal/roll/recipe"
)

// valuesOf reads settings such as "a=1 b=2".
func valuesOf(settings string) map[string]string {
	values := map[string]string{}
	for setting := range strings.FieldsSeq(settings) {
		key, value, _ := strings.Cut(setting, "=")
		values[key] = value
	}
	return values
}

func TestSignerIsWrittenAsItIsAndFilesKeepTheirOwner(t *testing.T) {
	t.Parallel()
	const command = "sign --name={node} \"$A\" ${b} '''\\\n| jq '{\"a\": 1}'"
	for _, name := range systems.Names() {
		values := map[string]string{"tls_sign": command, "tls_ca": ""}
		context, _ := planned(t, profile.Cluster{Profile: name, CA: "/ca", Values: values})
		hasEmptyList := context.TLS.CAFiles != nil && len(context.TLS.CAFiles) == 0
		if context.TLS.Sign != command || context.TLS.Owner+context.TLS.Mode != "" || !hasEmptyList {
			t.Errorf("%s has %+v", name, context.TLS)
		}

		values["tls_owner"] = "root"
		values["tls_keep_key"] = "true"
		context, _ = planned(t, profile.Cluster{Profile: name, CA: "/ca", Command: "true", Values: values})
		if context.TLS.Owner != "root" || context.TLS.Install == nil || context.TLS.KeepKey == nil || !*context.TLS.KeepKey {
			t.Errorf("with a command, %s has %+v", name, context.TLS)
		}
	}
}

func TestPeersGetACertificateOfTheirOwn(t *testing.T) {
	t.Parallel()
	want := recipe.CertificateSettings{
		Served:    []string{"{host}:{peer_port}"},
		CertFiles: []string{"p.crt"},
		KeyFiles:  []string{"p.key"},
		CAFiles:   []string{"ca.crt"},
		Sign:      "other",
	}
	values := valuesOf("tls_sign=one peer_cert=p.crt peer_key=p.key peer_ca=ca.crt peer_sign=other")
	for name, port := range map[string]string{"etcd": "2380", "nats": "6222"} {
		context, _ := planned(t, profile.Cluster{Profile: name, CA: "/ca", Values: values})
		if got := context.TLS.Certificates["peer"]; !reflect.DeepEqual(got, want) || context.Values["peer_port"] != port {
			t.Errorf("%s has %+v and the values %v", name, got, context.Values)
		}
	}

	values["check_member_ports"] = "false"
	context, _ := planned(t, profile.Cluster{Profile: "etcd", CA: "/ca", Values: values})
	if served := context.TLS.Certificates["peer"].Served; len(served) > 0 {
		t.Errorf("the recipe has the addresses %q, which tidal cannot reach", served)
	}
}

func TestPgBouncerIsServedAndReloaded(t *testing.T) {
	t.Parallel()
	context, _ := planned(t, profile.Cluster{Profile: "patroni", CA: "/ca", Values: valuesOf("pgbouncer_port=6432")})
	reload := fmt.Sprint(context.TLS.Reload)

	isServed := slices.Contains(context.TLS.Served, "postgres://{host}:{pgbouncer_port}")
	reloadsBoth := strings.Contains(reload, "SIGHUP {unit} &&") && strings.Contains(reload, "SIGHUP {pgbouncer_unit}")
	if !isServed || !reloadsBoth || context.Values["pgbouncer_unit"] != "pgbouncer" {
		t.Errorf("the recipe has %+v and the values %v", context.TLS, context.Values)
	}
}

func TestFileSettingsThatCannotWorkAreRefused(t *testing.T) {
	t.Parallel()
	for want, c := range map[string]profile.Cluster{
		"tls_sign is empty":           {Profile: "etcd", Values: valuesOf("tls_sign=")},
		"empty tls_ca needs tls_sign": {Profile: "etcd", Values: valuesOf("tls_ca=")},
		"peer_cert needs tls_sign":    {Profile: "etcd", Values: valuesOf("peer_cert=a peer_key=b")},
		"both peer_cert and peer_key": {Profile: "etcd", Values: valuesOf("tls_sign=s peer_cert=a")},
		"tls_keep_key needs tls_sign": {Profile: "etcd", Values: valuesOf("tls_keep_key=true")},
		"want true or false":          {Profile: "etcd", Values: valuesOf("tls_sign=s tls_keep_key=yes")},
		"peer_port goes with":         {Profile: "etcd", Values: valuesOf("peer_port=1")},
		"--statefulset":               {Profile: "etcd", Values: valuesOf("tls_sign=s"), StatefulSet: "db"},
		`has no value "peer_cert"`:    {Profile: "valkey", Values: valuesOf("tls_sign=s peer_cert=a peer_key=b")},
		"needs pgbouncer_port":        {Profile: "patroni", Values: valuesOf("pgbouncer_unit=u")},
		"how to reload PgBouncer":     {Profile: "patroni", Values: valuesOf("tls_sign=s pgbouncer_port=1"), Command: "true"},
	} {
		c.Name = "db"
		c.CA = "/ca"
		c.Nodes = []profile.Node{{ID: "a", Host: "a"}, {ID: "b", Host: "b"}, {ID: "c", Host: "c"}}
		if _, err := profile.Render(c); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%v, want %s", err, want)
		}
	}
}
