package api_test

import (
	"slices"
	"testing"
	"time"

	"tidal/node/api"
)

func TestCertificateMarginIsSixthOfLifetimeUpToSevenDays(t *testing.T) {
	const day = 24 * time.Hour
	now := time.Now()
	for want, s := range map[time.Duration]api.LocalStatus{
		4 * time.Hour: {CertificateLifetime: 86400},
		7 * day:       {CertificateLifetime: 397 * 86400},
	} {
		for left, degraded := range map[time.Duration]bool{want + time.Minute: false, want - time.Minute: true} {
			s.Certificate = new(now.Add(left))
			o := api.Overview{
				At: now, Status: api.Status{ClusterID: api.ClusterID{1}, MetaLeader: "a"},
				Members: []api.MemberView{{Local: &s, State: api.MemberServing}},
			}
			if found := o.Findings(); api.Degraded(found) != degraded {
				t.Errorf("with %v left of a margin of %v: %v", left, want, found)
			}
		}
	}
}

func TestDueClientsAreThoseThatStillUseADueCertificate(t *testing.T) {
	now := time.Now()
	shake := func(who, serial string, ago, dueIn time.Duration) api.Handshake {
		return api.Handshake{Identity: "spiffe://p/" + who, Serial: serial, Ago: ago.Milliseconds(), DueAt: now.Add(dueIn)}
	}
	a := &api.LocalStatus{
		Connections: []api.CertConns{{Peer: "3"}},
		Handshakes: []api.Handshake{
			shake("role/writer/cron", "1", time.Minute, -1), shake("role/writer/gone", "2", 2*time.Hour, -1),
			shake("role/writer/connected", "3", 100*time.Hour, -1), shake("role/writer/renewed", "4", time.Minute, -1), shake("node/b", "5", 0, -1),
		},
	}
	b := &api.LocalStatus{Handshakes: []api.Handshake{shake("role/writer/renewed", "6", time.Second, time.Hour)}}
	var got []string
	for _, h := range api.DueClients(now, time.Hour, a, b) {
		got = append(got, h.Serial)
	}
	if want := []string{"3", "1"}; !slices.Equal(got, want) {
		t.Errorf("serials %v, want %v", got, want)
	}
}
