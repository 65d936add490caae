package site

import (
	"context"
	"net"
	"net/http"
	"path/filepath"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/resolver"
	"google.golang.org/grpc/resolver/manual"

	"tidal/cmd/tidal/e2e/harness/foreign"
	"tidal/cmd/tidal/e2e/harness/foreign/serverconfig"
	"tidal/cmd/tidal/e2e/harness/rig"
)

// StartEtcd starts three members with mutual TLS.
func StartEtcd(t *testing.T) *Cluster {
	t.Helper()
	return StartEtcdProgram(t, rig.Foreign(t, "etcd"))
}

// StartEtcdProgram is like StartEtcd, for any version.
func StartEtcdProgram(t *testing.T, bin string) *Cluster {
	t.Helper()
	c, ports := NewMachines(t, "etcd", 3), foreign.ReservePorts(t, 2)
	var members []string
	for _, s := range c.All {
		members = append(members, s.ID+"=https://"+net.JoinHostPort(s.Host, ports[1]))
	}
	for _, s := range c.All {
		member := serverconfig.Etcd{
			Name: s.ID, Data: filepath.Join(c.Dir, s.ID), Members: members,
			ClientURL: "https://" + net.JoinHostPort(s.Host, ports[0]), PeerURL: "https://" + net.JoinHostPort(s.Host, ports[1]),
			TLS: c.TLSFiles(s),
		}
		c.Launch(t, s, append([]string{bin}, member.Args()...)...)
		// Members that start in one tick of the kernel's clock have the same incarnation, and the plan warns of that.
		rig.Eventually(t, time.Minute, func() error {
			conn, err := net.Dial("tcp", net.JoinHostPort(s.Host, ports[1]))
			if err == nil {
				err = conn.Close()
			}
			return err
		})
	}
	return &Cluster{
		Machines: c, clients: 15, Flags: []string{"--set", "port=" + ports[0]},
		Ready:   func(s *foreign.Service) error { return c.HTTPS(http.MethodGet, s.Host+":"+ports[0]+"/health", "") },
		Client:  func(int) Client { return DialEtcd(t, c, ports[0]) },
		ownView: askEtcdctl(t, c, ports[0]),
	}
}

// etcdWriter puts a key over gRPC. Like etcd's own client, it takes its connected members in turn.
type etcdWriter struct{ conn *grpc.ClientConn }

// DialEtcd returns a client of all members.
func DialEtcd(t *testing.T, c *Machines, port string) Client {
	t.Helper()
	var members resolver.State
	for _, s := range c.All {
		members.Addresses = append(members.Addresses, resolver.Address{Addr: net.JoinHostPort(s.Host, port), ServerName: s.Host})
	}
	names := manual.NewBuilderWithScheme("members")
	names.InitialState(members)
	conn, err := grpc.NewClient("members:///", grpc.WithResolvers(names), grpc.WithDisableRetry(),
		grpc.WithTransportCredentials(credentials.NewTLS(c.TLS)), grpc.WithDefaultServiceConfig(`{"loadBalancingPolicy":"round_robin"}`))
	if err != nil {
		t.Fatal(err)
	}
	return etcdWriter{conn}
}

func (w etcdWriter) Write() error {
	ctx, cancel := context.WithTimeout(context.Background(), requestLimit)
	defer cancel()
	_, err := pb.NewKVClient(w.conn).Put(ctx, &pb.PutRequest{Key: []byte("a"), Value: []byte("a")}, grpc.WaitForReady(true))
	return err
}

func (w etcdWriter) Close() { _ = w.conn.Close() }
