package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"tidal/node/api"
	"tidal/node/client"
	"tidal/node/kit/files"
)

// Errors of a backup that lacks tables. They are wrapped by a *GapError.
var (
	ErrPartial     = errors.New("the backup is partial")
	ErrNothingRead = errors.New("no table can be read")
)

// CreateOptions select the content of a backup. The zero value is a full backup of all tables.
type CreateOptions struct {
	// Tables are the tables to read; none: all that the client sees. With api.AllTables, the backup fails if grants confine
	// the client, or if it would have no table.
	Tables  []string
	Exclude []string // tables to leave out
	// CheckSelection is for names that a user has given. It refuses a name in Exclude that is no table, and a client whose
	// grants confine it unless Tables has names. The archiver reports the latter itself, and excludes tables that may go.
	CheckSelection bool
	// Since is the base of an incremental backup. Its tables that are not selected, or cannot be read, are carried over.
	Since      Chain
	AllowStale bool   // read a table that has no quorum from its newest reachable replica
	Rate       int64  // bytes per second, before compression; 0: api.DefaultExportRate
	SpoolDir   string // holds one compressed table at a time, if it can; "": the directory for temporary files
	Progress   Progress
	Warn       func(message string) // receives problems that do not fail the backup; it may be nil
	// Filter returns the rows that the backup stores of a table. It is called for each attempt at a table, and may be nil.
	Filter func(TableHeader, Rows) Rows
}

func (o *CreateOptions) warn(format string, args ...any) {
	if o.Warn != nil {
		o.Warn(fmt.Sprintf(format, args...))
	}
}

// Create writes a backup to out. Each table is read at one moment, from a follower if one answers, and contains every
// write that was acknowledged before the call; Contents records the exceptions.
//
// If some tables cannot be read, out has a valid backup of the others, and the error wraps ErrPartial. The same holds
// if a backup of all tables lacks a part of its Header. After any other error out has a truncated backup. A client whose
// grants give it no table gets api.CodeForbidden.
func Create(ctx context.Context, cl *client.Client, out io.Writer, o CreateOptions) (Contents, error) {
	if err := o.Since.Check(); err != nil {
		return Contents{}, err
	}
	ctx, cancel := context.WithCancel(ctx)
	c := &creation{cl: cl, o: o, view: newView(cl), givenUp: map[string]bool{}}
	defer c.view.probes.Wait()
	defer cancel()
	if slices.Contains(o.Tables, api.AllTables) {
		c.demandsAll = true
		c.o.Tables = nil
	}
	access, err := c.listTables(ctx)
	if err != nil {
		return Contents{}, err
	}
	excluded, err := c.excluded()
	if err != nil {
		return Contents{}, err
	}
	defaults, err := c.readDefaults(ctx)
	if err != nil {
		return Contents{}, fmt.Errorf("read the defaults: %w", err)
	}
	h := Header{Format: c.format(excluded, access.Clients, defaults), Cluster: c.view.status.Cluster, ClusterID: c.view.status.ClusterID, Created: time.Now().UTC()}
	if len(o.Since) > 0 {
		h.Base = o.Since.last().SHA256
	}
	if h.Certificates, err = readCertificates(ctx, cl); err != nil {
		c.lack("the revocations and enrolled keys", err)
	}
	if h.Marks, err = c.readMarks(ctx, defaults); err != nil {
		c.lack("the revisions of dropped tables", err)
	}
	if err = c.checkNotConfinedSince(ctx, &access); err != nil {
		return Contents{}, err
	}
	spool, err := files.Unnamed(o.SpoolDir)
	if err == nil { // the writer can do without
		defer func() { _ = spool.Close() }() // its content is not needed
	}
	if c.w, err = newWriter(out, spool, h, excluded...); err == nil {
		err = c.w.access(access.Clients)
	}
	if err != nil {
		return Contents{}, err
	}
	for _, name := range slices.Sorted(maps.Keys(c.view.tables)) {
		if _, skipped := slices.BinarySearch(excluded, name); skipped {
			err = c.carry(name)
		} else {
			err = c.copyTable(ctx, name)
		}
		if err != nil {
			return Contents{}, fmt.Errorf("table %s: %w", name, err)
		}
	}
	return c.finish()
}

// ReadSettings returns the parts of a backup that are not tables: the header and the grants. Unlike Create, it fails if it
// cannot read one of them.
func ReadSettings(ctx context.Context, cl *client.Client) (contents Contents, err error) {
	ctx, cancel := context.WithCancel(ctx)
	c := &creation{cl: cl, view: newView(cl)}
	defer c.view.probes.Wait()
	defer cancel()
	if err = c.view.load(ctx); err != nil {
		return contents, fmt.Errorf("list the tables: %w", err)
	}
	if len(c.view.answering()) == 0 {
		return contents, errors.New(c.view.silence())
	}
	contents.Header = Header{Cluster: c.view.status.Cluster, ClusterID: c.view.status.ClusterID, Created: time.Now().UTC()}
	access, err := c.readAccess(ctx)
	if err != nil {
		return contents, err
	}
	contents.Access = access.Clients
	defaults, err := c.readDefaults(ctx)
	if err != nil {
		return contents, fmt.Errorf("read the defaults: %w", err)
	}
	if contents.Certificates, err = readCertificates(ctx, cl); err != nil {
		return contents, fmt.Errorf("read the registry of certificates: %w", err)
	}
	if contents.Marks, err = c.readMarks(ctx, defaults); err != nil {
		return contents, fmt.Errorf("read the revisions of dropped tables: %w", err)
	}
	return contents, c.checkNotConfinedSince(ctx, &access)
}

// creation is a backup in progress.
type creation struct {
	cl   *client.Client
	o    CreateOptions
	w    *writer
	view *view
	// givenUp has the view.dependency of each table that could not be read, so that the same wait is not repeated.
	givenUp    map[string]bool
	demandsAll bool     // the options named api.AllTables
	lacking    []string // reasons of the gaps that belong to no single table
	lacksGrant bool     // a table is missing because the client may not read it
}

// listTables loads the view, and returns the grants under which it has all tables.
func (c *creation) listTables(ctx context.Context) (access api.AccessList, err error) {
	if err = c.view.load(ctx); err != nil {
		return access, fmt.Errorf("list the tables: %w", err)
	}
	if access, err = c.readAccess(ctx); err != nil {
		return access, err
	}
	if err = c.view.listAgain(ctx); err != nil {
		return access, fmt.Errorf("list the tables: %w", err)
	}
	return access, c.checkConfinement(confinement(&access))
}

// lack records a part of the header that cannot be read. A backup of single tables does not need it.
func (c *creation) lack(part string, err error) {
	if len(c.o.Tables) > 0 {
		c.o.warn("the backup lacks %s: %v", part, err)
		return
	}
	c.lacking = append(c.lacking, settingsGap+part+" cannot be read: "+reasonOf(err))
}

// format returns the lowest format that can hold the backup.
func (c *creation) format(excluded []string, access []api.Access, defaults api.Defaults) int {
	if defaults.NoAccess || slices.ContainsFunc(access, func(a api.Access) bool { return a.HasAllTables() }) {
		return readOnlyFormat
	}
	needed := len(access) > 0 || (len(c.o.Since) > 0 && c.o.Since.last().Format >= historyFormat)
	for name, t := range c.view.tables {
		switch _, skipped := slices.BinarySearch(excluded, name); {
		case skipped:
		case t.ReadOnly:
			return readOnlyFormat
		case t.History != "":
			needed = true
		}
	}
	if needed {
		return historyFormat
	}
	return firstFormat
}

// hasHistory reports whether a table is read with its revisions, which a scan cannot do.
func (c *creation) hasHistory(table string) bool {
	return c.w.contents.Format >= historyFormat && c.view.tables[table].History != ""
}

// excluded returns the sorted names of the tables that are not selected, or an error if a requested one does not exist.
func (c *creation) excluded() (names []string, _ error) {
	for _, name := range c.o.Tables {
		if _, exists := c.view.tables[name]; !exists {
			return nil, &api.Error{Code: api.CodeTableNotFound, Message: "there is no table " + name}
		}
	}
	for _, name := range c.o.Exclude {
		if _, exists := c.view.tables[name]; !exists && c.o.CheckSelection {
			return nil, &api.Error{Code: api.CodeTableNotFound, Message: "there is no table " + name + " to exclude"}
		}
	}
	for _, name := range slices.Sorted(maps.Keys(c.view.tables)) {
		if slices.Contains(c.o.Exclude, name) || (len(c.o.Tables) > 0 && !slices.Contains(c.o.Tables, name)) {
			names = append(names, name)
		}
	}
	return names, nil
}

// copyTable writes a table, or the reason why it is missing.
func (c *creation) copyTable(ctx context.Context, name string) error {
	err := c.copyCurrent(ctx, name)
	if api.CodeOf(err) == api.CodeTableNotFound && !slices.Contains(c.o.Tables, name) {
		return nil // dropped meanwhile
	}
	current, unavailable := errors.AsType[*unavailableError](err)
	if !unavailable {
		return err
	}
	if c.o.AllowStale {
		if err = c.copyStale(ctx, name); err == nil {
			return c.w.remark(remark{Stale: name, Reason: current.reason})
		}
		_, unavailable = errors.AsType[*unavailableError](err)
		if !unavailable {
			return err
		}
	}
	if err = c.carry(name); err != nil {
		return err
	}
	c.lacksGrant = c.lacksGrant || current.isForbidden
	return c.w.remark(remark{Missing: name, Reason: current.reason})
}

// carry keeps a table that is not read in the chain, as the base has it.
func (c *creation) carry(name string) error {
	if !c.o.Since.has(name) {
		return nil
	}
	base := c.o.Since.last()
	h := base.table(name).TableHeader
	h.Incremental = true
	h.Carried = true
	unchanged := func(func(api.Change, error) bool) {}
	err := c.w.table(h, unchanged, base.terms[name]...)
	if errors.Is(err, errSpoolFailed) {
		err = c.w.table(h, unchanged, base.terms[name]...)
	}
	if i := slices.IndexFunc(base.Stale, func(g Gap) bool { return g.Table == name }); err == nil && i >= 0 {
		err = c.w.remark(remark{Stale: name, Reason: base.Stale[i].Reason})
	}
	return err
}

// finish completes the backup, unless it would consist of gaps.
func (c *creation) finish() (Contents, error) {
	if c.view.unconfirmed != "" && len(c.o.Tables) == 0 {
		c.lacking = append(c.lacking, c.view.unconfirmed)
	}
	for _, reason := range c.lacking {
		r := remark{Missing: TableList, Reason: reason}
		if c.o.AllowStale {
			r.Missing = ""
			r.Stale = TableList
		}
		if err := c.w.remark(r); err != nil {
			return Contents{}, err
		}
	}
	missing := c.w.contents.Missing
	empty := !slices.ContainsFunc(c.w.contents.Tables, func(t Table) bool { return !t.Carried })
	if empty && len(missing) > 0 {
		return Contents{}, &GapError{Err: ErrNothingRead, Missing: missing, LacksGrant: c.lacksGrant}
	}
	if empty && c.demandsAll {
		return Contents{}, &api.Error{
			Code: api.CodeConflict, Message: "cluster " + c.view.status.Cluster + " has no table to back up",
			Hint: "if it has lost its tables, `tidal backup restore` brings them back from an earlier backup",
		}
	}
	contents, err := c.w.finish()
	if err == nil && len(missing) > 0 {
		err = &GapError{Err: ErrPartial, Missing: missing, LacksGrant: c.lacksGrant}
	}
	return contents, err
}

// CreateFile is Create into a new file that only its owner can read. The file appears once it is synced, and is kept
// if the error wraps ErrPartial. The error wraps fs.ErrExist if path is taken.
func CreateFile(ctx context.Context, cl *client.Client, path string, o CreateOptions) (Contents, error) {
	if err := checkUnused(path); err != nil {
		return Contents{}, err
	}
	dir := filepath.Dir(path)
	hidden, err := files.NewDraft(dir, fmt.Sprintf(".%.50s.partial-*", filepath.Base(path)))
	if failed, ok := errors.AsType[*fs.PathError](err); ok { // the user does not know the hidden name
		return Contents{}, fmt.Errorf("%s: directory %s: %w", path, dir, failed.Err)
	}
	if err != nil {
		return Contents{}, err
	}
	o.SpoolDir = cmp.Or(o.SpoolDir, dir)
	contents, result := Create(ctx, cl, hidden.File, o)
	err = result
	if result == nil || errors.Is(result, ErrPartial) {
		err = o.unlessUnsupported(hidden.Sync())
	}
	if err = hidden.FinishNew(path, err); err != nil {
		return Contents{}, err
	}
	if err = files.SyncDir(dir); err != nil {
		o.warn("%s is written, but its directory could not be synced, so a power loss may remove it: %v", path, err)
	}
	return contents, result
}

// unlessUnsupported returns the error of a sync, or warns if the file system has no such call.
func (o *CreateOptions) unlessUnsupported(err error) error {
	if errors.Is(err, errors.ErrUnsupported) || errors.Is(err, syscall.EINVAL) {
		o.warn("the file system cannot sync files, so a power loss may damage the backup")
		return nil
	}
	return err
}

func checkUnused(path string) error {
	switch _, err := os.Lstat(path); {
	case err == nil:
		return fmt.Errorf("%s: %w", path, fs.ErrExist)
	case !errors.Is(err, fs.ErrNotExist):
		return err
	}
	return nil
}
