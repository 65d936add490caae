package node

import (
	"cmp"
	"context"
	crand "crypto/rand"
	"time"

	"tidal/node/api"
	"tidal/node/internal/certs/certwatch"
	"tidal/node/internal/certs/registry"
	"tidal/node/internal/cluster"
	"tidal/node/internal/disk/store"
	"tidal/node/internal/format/wire"
	"tidal/node/internal/front/server"
	"tidal/node/internal/observe/events"
	"tidal/node/internal/observe/health"
	"tidal/node/internal/observe/metrics"
	"tidal/node/internal/observe/overview"
	"tidal/node/internal/ops/admin"
	"tidal/node/internal/ops/compare"
	"tidal/node/internal/ops/export"
	"tidal/node/internal/ops/keyusage"
	"tidal/node/internal/ops/orders"
	"tidal/node/internal/ops/scale"
	"tidal/node/internal/placement/owner"
	"tidal/node/internal/raft/peer"
	"tidal/node/internal/raft/rafthost"
	"tidal/node/internal/rows/forward"
	"tidal/node/internal/rows/kv"
	"tidal/node/internal/rows/requests"
	"tidal/node/internal/rows/router"
	"tidal/node/internal/rows/traffic"
	"tidal/node/internal/state/table"
	"tidal/node/internal/sys/answer"
	"tidal/node/internal/sys/quota"
	"tidal/node/kit/defects"
)

// build creates and connects the node's parts without starting them.
func (n *node) build() error {
	c := n.o.Config
	f := n.o.Faults
	limits := n.o.Limits
	err := n.buildSnapshots()
	if err != nil {
		return err
	}
	defect := rafthost.NoDefect
	if f.AckBeforeSync {
		defect = rafthost.AckBeforeSync
	} else if f.NoApplyTurns {
		defect = rafthost.NoTurns
	}
	n.stepper, err = rafthost.NewStepper(rafthost.Options{
		DB:           n.db,
		Start:        n.identity.Incarnation.Start,
		Events:       n.observeGroup,
		Shipper:      n.outbox,
		Spare:        n.space.Spare,
		Sender:       sender(func(to string, batch []byte) { n.net.SendRaft(to, batch) }),
		Memo:         func(b *store.Batch) { n.cluster.Roster.WriteProgress(b) },
		Diverged:     func(found []rafthost.Divergence) error { return n.cluster.Gate.Diverged(found) },
		Clock:        func() time.Duration { return n.host.Clock() },
		Prefer:       func(group uint64, node string) uint64 { return n.cluster.Preference(group, node) },
		LogBytes:     limits.LogBytes,
		NodeLogBytes: limits.NodeLogBytes,
		NeverQuiesce: defects.On(f.NeverQuiet),
		Defect:       defect,
	})
	if err != nil {
		return err
	}
	n.host = rafthost.NewHost(n.stepper, 0)
	n.tables = owner.New(owner.Options{
		Node:            c.Node.ID,
		DB:              n.db,
		Host:            n.host,
		Meter:           &n.budgets,
		Hold:            f.HandOverHold,
		NoIDs:           f.NoRequestIDs,
		StaleReads:      f.StaleReads,
		AnyTarget:       f.AnyTarget,
		NoTurns:         f.NoApplyTurns,
		Defect:          tableDefect(f),
		MayWrite:        func(id api.TableID) error { return n.cluster.Peers.MayWrite(id) },
		DedupFull:       func(id api.TableID, keyed bool) string { return n.cluster.Peers.DedupFull(id, keyed) },
		IsQuarantined:   func(id api.TableID, node string) bool { return n.cluster.Peers.IsQuarantined(id, node) },
		Backlog:         func(id api.TableID) (bool, bool) { return n.cluster.Peers.Backlog(id) },
		Space:           n.spaceOptions(),
		Reserve:         func(ctx context.Context, r api.Reached) error { return n.admin.Reserve(ctx, r) },
		OnQuarantine:    n.onQuarantine,
		OnFull:          n.onFull,
		FollowsMetadata: func() bool { return n.cluster.Metadata.Follows() },
		DefaultLimits:   func() api.TableLimits { return n.cluster.View().Defaults.Limits },
	})
	p := peer.Options{
		Node:    c.Node.ID,
		Hello:   func(k wire.ConnKind) wire.Hello { return n.cluster.Gate.Hello(k) },
		Admit:   func(h wire.Hello) error { return n.cluster.Gate.Admit(h) },
		Fenced:  func(by api.Incarnation, why *api.Error) { n.cluster.Gate.Fenced(by, why) },
		Refused: func(h wire.Hello, why *api.Error) { n.cluster.Gate.Refused(h, why) },
		Dial:    n.dial,
		Beat:    func(to string, full bool) *wire.Heartbeat { return n.cluster.Beat(to, full) },
		Handler: &n.handler, // filled in by buildFront
		Log:     n.log,
		Meter:   &n.budgets,

		Snapshot:  n.receiveSnapshot,
		RoundTrip: n.latencies.RoundTrip,
		Known:     func(peer string) []string { return n.cluster.Roster.Addresses(peer) },
	}
	if n.keys != nil {
		p.TLS = n.keys.NodeTLS
		p.Names = n.keys.Names
	}
	n.net = peer.New(p)
	n.meters = metrics.New(n.o.Version)
	n.events = events.New(n.identity.Incarnation, n.log, n.meters.Event)
	n.cluster = cluster.New(cluster.Options{
		Node:            c.Node.ID,
		Name:            c.Cluster.Name,
		Members:         c.Cluster.Members,
		Join:            c.JoinURLs(),
		Advertise:       c.Node.Advertise,
		Zone:            c.Node.Zone,
		Version:         n.o.Version,
		Levels:          n.o.Levels,
		Identity:        n.identity,
		Predecessor:     n.o.Predecessor,
		OnFeatureLevel:  n.onFeatureLevel,
		OnAccess:        func() { n.rows.RecheckAccess() },
		OnRevoked:       func(ctx context.Context) { n.certs.RefuseRevoked(ctx) },
		DB:              n.db,
		Host:            n.host,
		Tables:          n.tables,
		Net:             n.net,
		Log:             n.log,
		Receiving:       n.receiver.Progress,
		Events:          n.events.Emit,
		DedupFull:       n.tables.DedupFull,
		Quarantined:     n.quarantined,
		Headroom:        n.headroom,
		SuspectAfter:    f.SuspectAfter,
		StallAfter:      f.StallAfter,
		ReturnAfter:     f.ReturnAfter,
		AdvertiseMember: f.AdvertiseMember,
		NoAddressProof:  f.NoAddressProof,
		NoFrontier:      f.NoFrontier,
		UnsetFrontier:   f.UnsetFrontier,
		AdmitOlder:      f.AdmitOlder,
	})
	n.cluster.Drain.SetDiskFull(n.space.Full())
	n.buildServices()
	n.buildFront()
	return nil
}

// buildServices creates the parts that administer and observe the cluster.
func (n *node) buildServices() {
	c := n.o.Config
	f := n.o.Faults
	n.admin = admin.New(c.Node.ID, n.cluster, n.host, n.db)
	n.overview = overview.New(overview.Options{
		Node:      c.Node.ID,
		Metadata:  n.cluster.Metadata,
		Peers:     n.cluster.Peers,
		Placement: n.cluster.Placement,
		Directory: n.cluster.Directory(),
		Opened:    n.cluster.Metadata.Opened(),
		Head:      n.cluster.Head,
		Call:      n.net.Call,
		Positions: n.tables.Positions,
		Events:    n.events.Emit,
		Watches:   func(report func(api.TableID, int64, int64)) { n.rows.WatchLoads(report) },
	})
	n.cluster.Handle(wire.MethodPositions, n.overview.AnswerPositions)

	n.scale = scale.New(scale.Options{
		Node:          c.Node.ID,
		Cluster:       n.cluster.Metadata,
		Ask:           n.cluster.Peers.Ask,
		Disk:          replicaDisk{n.space, n.db, n.receiver},
		Events:        n.events.Emit,
		Log:           n.log,
		IsQuarantined: n.cluster.Peers.IsQuarantined,
		OwnerOf:       n.ownerOf,
		Waits:         n.cluster.Placement.Waits,
		SettleAfter:   f.SettleAfter,
	})
	n.cluster.Handle(wire.MethodWaits, n.scale.AnswerWaits)
	n.cluster.Handle(wire.MethodSkipSettling, n.scale.AnswerSkipSettling)

	n.certs = certwatch.New(certwatch.Options{
		Node:        c.Node.ID,
		Cluster:     c.Cluster.Name,
		Keys:        n.keys,
		Metadata:    n.admin,
		Clients:     n.server,
		Peers:       n.net,
		Log:         n.log,
		CutOnChange: defects.On(f.CertsCut),
		Handshakes:  &n.seenHandshakes,
		Events:      n.events.Emit,
	})

	n.registry = registry.New(registry.Options{
		Setup:       n.certSetup(),
		Keys:        n.keys,
		Metadata:    n.cluster.Metadata,
		Leased:      n.cluster.Lease.Held,
		Reload:      n.certs.Reload,
		Handshakes:  n.certs.Handshakes,
		Connections: n.certs.Connections,
		Spread:      n.admin.Spread,
		Log:         n.log,
	})

	n.checker = compare.New(compare.Options{
		Node:     c.Node.ID,
		Metadata: n.cluster.Metadata,
		Replicas: n.tables,
		Owner:    n.ownerOf,
		Call:     n.net.Call,
		OnDiffer: n.meters.Differ,
		Every:    n.o.Limits.CompareEvery,
		Log:      n.log,
	})

	n.exporter = export.New(export.Options{
		Node:      c.Node.ID,
		Cluster:   n.cluster,
		Tables:    n.tables,
		Host:      n.host,
		DB:        n.db,
		Authorize: func(p api.Principal, table string) error { return n.rows.Authorize(p, table, api.RoleReader) },
	})
	n.cluster.Handle(wire.MethodExport, n.exporter.Answer)

	n.requests = requests.New(n.identity.Incarnation, c.Node.Data, n.log)
	n.traffic = traffic.New(traffic.Options{Node: c.Node.ID, Slow: c.Log.Slow(), Log: n.log})
}

// buildFront creates the parts that answer clients, operators and peers.
func (n *node) buildFront() {
	self := n.identity.Incarnation
	n.router = router.New(router.Options{
		Node:       self.Node,
		Directory:  routes{n.cluster.Metadata, n.cluster.Peers},
		Local:      n.tables,
		Replicas:   n.tables,
		Meter:      &n.budgets,
		Remote:     forward.Client{Ask: n.cluster.Peers.Ask},
		NoPatience: n.o.Faults.NoPatience,
		Observe:    n.observeRow,
		Brake:      n.cluster.Peers.LoopStarves,
	})
	memory := quota.ProcessMemory()
	answers := answer.New(answer.Options{
		Node:    self.Node,
		Memory:  memory,
		Meter:   &n.budgets,
		Log:     n.log,
		NoRoom:  n.o.Faults.NoAnswerBudget,
		NoTurns: n.o.Faults.NoScanTurns,
		Revoked: func(h quota.Holder) bool { return n.rows.Authorize(h.Client, h.Table, api.RoleReader) != nil },
	})
	n.rows = kv.New(kv.Options{
		Answers:         answers,
		Memory:          memory,
		Meter:           &n.budgets,
		Node:            self.Node,
		Router:          n.router,
		Forwarded:       n.router,
		TableID:         n.cluster.Metadata.TableID,
		NewID:           newRequestID,
		Access:          n.accessOf,
		HasNoTables:     func() bool { return len(n.cluster.View().Tables) == 0 },
		HasHistory:      n.hasHistory,
		Limits:          n.limitsOf,
		Level:           n.level,
		Owned:           n.hearsOwner,
		Traffic:         n.traffic,
		Serializable:    n.router.DoSerializable,
		ReplicaIsBehind: n.router.ReplicaIsBehind,
		Fence:           n.cluster.Gate.Fence,
		Explain:         n.cluster.Peers.Explain,
		PaceBody:        n.router.PaceBody,
		Latency:         n.snapshotPace.Observe,
		Report:          n.requests.Count,
	})
	if n.o.frontEnd != nil {
		n.o.frontEnd(n.rows)
	}
	n.nextStart = orders.NewNextStart(orders.NextStartOptions{
		Version:  n.o.Version,
		Levels:   cmp.Or(n.o.Levels, Levels()),
		Binaries: n.o.Program,
		Process:  n.o.Trials,
		Level:    n.level,
	})
	n.trials = orders.NewTrials(orders.TrialOptions{
		Node:     self.Node,
		Binaries: n.o.Program,
		Process:  n.o.Trials,
		Log:      n.log,
		View:     n.cluster.View,
		Changed:  n.cluster.Changed,
		Fresh:    n.cluster.Metadata.Fresh,

		InstalledIsRunning:   n.nextStart.IsRunning,
		InstalledCannotStart: n.nextStart.CannotStart,
	})
	nodes := orders.NewNodes(orders.Options{
		Self:      self,
		Phase:     n.currentPhase,
		Cluster:   n.cluster,
		Certs:     n.certs,
		Call:      n.cluster.Peers.CallAroundBrokenLink,
		HoldsRoll: n.admin.HoldsRoll,
		Restart:   n.orderRestart,
		OnTrial:   n.trials.OnTrial,
	})
	status := health.New(health.Options{
		Identity:       n.identity,
		Version:        n.o.Version,
		Started:        n.started,
		Phase:          n.currentPhase,
		Cluster:        n.cluster,
		Tables:         n.tables,
		Name:           n.o.Config.Cluster.Name,
		Space:          n.space,
		Certs:          n.certs,
		Stall:          n.watchdog.Stall,
		StallCause:     n.stallCause,
		Connections:    n.server.Connections,
		Requests:       n.requests.Report,
		Renewal:        n.registry.Status,
		Latencies:      n.latencies,
		Config:         n.configStatus,
		NextStart:      n.nextStart.Report,
		OnTrial:        n.trials.OnTrial,
		Crashes:        n.crashes,
		RecentRefusals: n.requests.RecentRefusals,
		SnapshotBytes:  n.receiver.ReceivedBytes,
	})
	n.notReady = status.Reasons
	survey := &overview.Survey{Overview: n.overview, Local: status.Local, Roll: n.admin.Roll, Balance: n.scale.Balance}
	finalizer := orders.Finalizer{Levels: n.admin, StatusOf: survey.LocalStatusOf, View: n.cluster.View}
	n.cluster.Handle(wire.MethodLocalStatus, survey.AnswerLocalStatus)
	usage := keyusage.New(keyusage.Options{
		Node:   self.Node,
		Meter:  &n.budgets,
		Tables: n.tables,
		Named:  n.cluster.Metadata.Named,
		Ask:    n.cluster.Peers.Ask,
	})
	n.cluster.Handle(wire.MethodKeyUsage, usage.Answer)
	n.handler = peerHandler{
		cluster: n.cluster,
		host:    n.host,
		scale:   n.scale,
		nodes:   nodes,
		checker: n.checker,
		rows:    forward.NewServer(n.rows, n.level),
	}
	n.meters.Register(metrics.Sources{
		Cluster:        n.cluster,
		Overview:       n.overview,
		Tables:         n.tables,
		Server:         n.server,
		Router:         n.router,
		Traffic:        n.traffic,
		Host:           n.host,
		Outbox:         n.outbox,
		Receiver:       n.receiver,
		SnapshotPace:   n.snapshotPace,
		DB:             n.db,
		Space:          n.space,
		Watchdog:       n.watchdog,
		Reasons:        status.Reasons,
		MaxConnections: n.files.Connections,
		Budgets:        &n.budgets,
		Survey:         survey,
	}, n.certs.Collector(), n.registry.Collector(), n.latencies)
	n.server.Configure(server.Options{
		Node:      self.Node,
		Rows:      n.rows,
		State:     status,
		Nodes:     nodes,
		Certs:     n.certs,
		Watch:     watch{n.overview, n.events},
		Tables:    n.admin,
		Revisions: n.admin,
		Members:   n.admin,
		Rolls:     n.admin,
		Level:     finalizer,
		Scale:     n.scale,
		Access:    n.admin,
		Defaults:  n.admin,
		Registry:  n.registry,
		Restorer:  n.registry,
		Issuer:    n.registry,
		Diagnosis: diagnosis{usage, n},
		Audit:     n.events.Audit,
		Programs: orders.Programs{
			Self:          self,
			Binaries:      n.o.Program,
			Level:         n.level,
			CheckConfig:   n.checkNextConfig,
			HasUnknownKey: n.nextConfigHasUnknownKey,
			Plaintext:     n.keys == nil,
			Log:           n.log,
		},
		TableID:         n.cluster.Metadata.TableID,
		CheckTable:      n.checker.CheckTable,
		Export:          n.exportTable,
		Identify:        n.certs.Principal,
		Plaintext:       n.keys == nil,
		CheckNotRevoked: n.certs.CheckNotRevoked,
		Observe:         n.meters.Answer,
		Metrics:         n.meters.Handler(),
		Peer:            n.net,
		Log:             n.log,
		Etcd:            n.newEtcd(n.rows, status),
		ClusterID:       n.cluster.ID,
		Minimal:         status.Minimal,
		ProbeLinks:      n.cluster.Peers.ProbeLinks,
	})
}

// limitsOf implements kv.Options.Limits.
func (n *node) limitsOf(name string) api.TableLimits {
	if t, exists := n.cluster.View().TableNamed(name); exists {
		return n.cluster.View().LimitsOf(t)
	}
	return api.TableLimits{}
}

// ownerOf returns the id of the node that owns the named table, or "" if no owner is known.
func (n *node) ownerOf(name string) string {
	if route, ok := n.cluster.Peers.Find(name); ok {
		return route.Owner
	}
	return ""
}

func (n *node) hearsOwner(name string) bool {
	id := n.ownerOf(name)
	return id == n.o.Config.Node.ID || (id != "" && n.cluster.Peers.Heard(id))
}

// accessOf implements kv.Options.Access.
func (n *node) accessOf(p api.Principal) *api.Access {
	if kv.IsNode(p) {
		return nil
	}
	return n.cluster.View().AccessFor(p)
}

// hasHistory implements kv.Options.HasHistory.
func (n *node) hasHistory(name string) bool {
	t, exists := n.cluster.View().TableNamed(name)
	return exists && t.History.On
}

// exportTable implements server.Options.Export.
func (n *node) exportTable(ctx context.Context, read *api.Request, revisions bool) (api.Export, server.Snapshot, error) {
	return n.exporter.Open(ctx, read, revisions)
}

// watch implements server.Watch.
type watch struct {
	*overview.Overview
	*events.Feed
}

func newDiskID() (id api.DiskID) {
	_, _ = crand.Read(id[:]) // never fails
	return id
}

func newRequestID() (id api.RequestID) {
	_, _ = crand.Read(id[:]) // never fails
	return id
}

// observeRow counts a row request that a client sent to this node.
func (n *node) observeRow(e router.Event) {
	n.meters.Request(e)
	n.events.Request(e)
}

// observeGroup passes a raft group's change of state to the parts that track it. It is called from
// the raft loop.
func (n *node) observeGroup(e rafthost.Event) {
	n.tables.Observe(e)
	n.cluster.Observe(e)
	n.meters.Group(e)
	if e.State.Replica == 0 { // the replica was removed
		n.space.Forget(api.TableID(e.Group))
	}
}

// onFeatureLevel records the cluster's feature level, and enables the storage formats that it allows.
func (n *node) onFeatureLevel(level uint64) error {
	if err := store.WriteNote(n.o.Disk, levelFile(n.o.Config), level); err != nil {
		return err
	}
	if err := n.db.Upgrade(level); err != nil {
		return err
	}
	return store.WriteNote(n.o.Disk, formatFile(n.o.Config), n.db.Format())
}

// onQuarantine emits the event for a quarantined local replica.
func (n *node) onQuarantine(name string) {
	n.events.Emit(api.Event{Kind: api.EventFenced, Member: n.o.Config.Node.ID, Tables: []string{name}, Count: 1})
}

// onFull emits the event for a table that has reached its size limit.
func (n *node) onFull(name string) {
	n.events.Emit(api.Event{Kind: api.EventTableFull, Member: n.o.Config.Node.ID, Tables: []string{name}, Count: 1})
}

// quarantined returns the tables whose local replicas are quarantined.
func (n *node) quarantined() (out []api.TableID) {
	for _, l := range n.tables.Quarantined() {
		out = append(out, l.ID)
	}
	return out
}

// tableDefect returns the deliberate defect that f selects for the tables' state machines.
func tableDefect(f Faults) table.Defect {
	if f.FlipValues {
		return table.ValueFlipped
	}
	return table.NoDefect
}

// level returns the cluster's feature level, or 0 while this node has no metadata.
func (n *node) level() uint64 { return n.cluster.View().Level }
