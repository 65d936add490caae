package main

import (
	"bytes"
	"fmt"
	"go/ast"
	"go/format"
	"go/importer"
	"go/parser"
	"go/token"
	"go/types"
	"io"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"

	"golang.org/x/exp/apidiff"
)

// goBreak is the consequence of an incompatible change of an exported name.
const goBreak = "programs with it do not compile, or do something else"

// acceptedGoBreaks returns the incompatible changes since a release that are accepted, as beginnings of their reports.
func acceptedGoBreaks(version string) []string {
	return map[string][]string{
		"0.1.0": {"tidal/node/api.MaxNode: value changed"},
		"0.2.0": {
			"tidal/node/api.MaxRowLine: value changed",
			"tidal/node/backup.Format: value changed",
			"tidal/node/client.Export: old is comparable, new is not", // 0.3.0 offers its field Terms, a slice
		},
		"0.3.0": {"tidal/node/backup.Format: value changed"},
	}[version]
}

// goTree has the compiled packages of this tree and of all that they import.
type goTree struct {
	types.Importer

	exported []string // packages that programs of others may import
	internal []string // below node/internal
}

// currentPath follows an internal package that has moved. No program of others can import it, so its path is not promised.
func (g *goTree) currentPath(recorded string) string {
	for _, current := range g.internal {
		if strings.HasPrefix(recorded, "tidal/node/internal/") && filepath.Base(current) == filepath.Base(recorded) {
			return current
		}
	}
	return recorded
}

// readTree asks the go command, which compiles what has changed.
var readTree = sync.OnceValues(func() (*goTree, error) {
	cmd := exec.Command("go", "list", "-buildvcs=false", "-deps", "-export", "-f", "{{.ImportPath}}\t{{.Export}}\t{{.DepOnly}}\t{{.Name}}", "./...")
	cmd.Dir, cmd.Env = "../..", append(os.Environ(), "CGO_ENABLED=0") // as the released binary
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		return nil, fmt.Errorf("go list: %w\n%s", err, stderr.Bytes())
	}
	tree, files := &goTree{}, map[string]string{}
	for line := range strings.Lines(string(out)) {
		p := strings.Split(strings.TrimSpace(line), "\t")
		files[p[0]] = p[1]
		hidden := p[2] == "true" || p[3] == "main" || slices.ContainsFunc([]string{"/internal/", "/unstable/", "/cmd/"}, func(dir string) bool { return strings.Contains(p[0], dir) })
		if strings.HasPrefix(p[0], "tidal/node/internal/") {
			tree.internal = append(tree.internal, p[0])
		}
		if !hidden {
			tree.exported = append(tree.exported, p[0])
		}
	}
	tree.Importer = importer.ForCompiler(token.NewFileSet(), "gc", func(path string) (io.ReadCloser, error) { return os.Open(files[path]) })
	return tree, nil
})

func treeOf(t *testing.T) *goTree {
	t.Helper()
	tree, err := readTree()
	if err != nil {
		t.Fatal(err)
	}
	return tree
}

// This test compares the exported names of each release with the current ones. The record
// has a Go file for each package.
func TestReleasedGoNamesAreKept(t *testing.T) {
	tree := treeOf(t)
	if *record != "" {
		for _, path := range tree.exported {
			p, err := tree.Import(path)
			if err != nil {
				t.Fatal(err)
			}
			writeRecord(t, filepath.Join(*record, "go", strings.TrimPrefix(path, "tidal/")+".go"), declarations(t, p))
		}
	}
	for _, version := range releases(t) {
		old := &recorded{tree: tree, dir: filepath.Join(releasedDir, version, "go"), read: map[string]*types.Package{}}
		accepted := func(report string) bool {
			return slices.ContainsFunc(acceptedGoBreaks(version), func(b string) bool { return strings.HasPrefix(report, b) })
		}
		for _, path := range old.packages(t) {
			was, err := old.Import(path)
			if err != nil {
				t.Fatal(err)
			}
			if !slices.Contains(tree.exported, path) {
				reportBreaks(t, version, goBreak, []string{path + " is gone"})
				continue
			}
			now, err := tree.Import(path)
			if err != nil {
				t.Fatal(err)
			}
			reportBreaks(t, version, goBreak, slices.DeleteFunc(goBreaks(was, now), accepted))
			if version == *record {
				reportBreaks(t, version, "the record lacks it", goBreaks(now, was))
			}
		}
	}
}

// This test compiles programs that users of each release could have written, the
// example of its time among them.
func TestReleasedProgramsStillCompile(t *testing.T) {
	if *record != "" {
		writeRecord(t, filepath.Join(*record, "programs", "go-client.go"), readDoc(t, "examples/go-client/main.go"))
	}
	programs, err := filepath.Glob(filepath.Join(releasedDir, "*", "programs", "*.go"))
	if err != nil || len(programs) == 0 {
		t.Fatalf("%d programs: %v", len(programs), err)
	}
	for _, path := range programs {
		text, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		if _, err = oneFile("main", string(text), treeOf(t)); err != nil {
			t.Errorf("%s does not compile any more: %v", path, err)
		}
	}
}

// goBreaks lists the changes of a package that apidiff calls incompatible.
func goBreaks(was, now *types.Package) []string {
	var all []string
	for _, c := range apidiff.Changes(was, now).Changes {
		if !c.Compatible {
			all = append(all, was.Path()+"."+c.Message)
		}
	}
	return all
}

// recorded imports the packages of a release's record, and everything else from the tree.
type recorded struct {
	tree *goTree
	dir  string
	read map[string]*types.Package
}

func (r *recorded) packages(t *testing.T) []string {
	t.Helper()
	var all []string
	err := filepath.WalkDir(r.dir, func(path string, _ os.DirEntry, err error) error {
		if name, isGo := strings.CutSuffix(path, ".go"); isGo {
			all = append(all, "tidal"+filepath.ToSlash(strings.TrimPrefix(name, r.dir)))
		}
		return err
	})
	if err != nil || len(all) == 0 {
		t.Fatalf("%s has %d packages: %v", r.dir, len(all), err)
	}
	return all
}

// Import implements types.Importer.
func (r *recorded) Import(path string) (*types.Package, error) {
	if p := r.read[path]; p != nil {
		return p, nil
	}
	text, err := os.ReadFile(filepath.Join(r.dir, strings.TrimPrefix(path, "tidal/")+".go"))
	if err != nil {
		return r.tree.Import(r.tree.currentPath(path))
	}
	r.read[path], err = oneFile(path, string(text), r)
	return r.read[path], err
}

// oneFile returns the package that a single file makes.
func oneFile(path, text string, imports types.Importer) (*types.Package, error) {
	fset := token.NewFileSet()
	f, err := parser.ParseFile(fset, "", text, parser.SkipObjectResolution)
	if err != nil {
		return nil, err
	}
	return (&types.Config{Importer: imports}).Check(path, fset, []*ast.File{f}, nil)
}

// declarer writes the declarations of a package as others see it.
type declarer struct {
	of      *types.Package
	out     strings.Builder
	imports map[string]bool
	seen    map[*types.TypeName]bool
	todo    []*types.TypeName
}

// declarations returns a Go file with the exported declarations of a package.
func declarations(t *testing.T, of *types.Package) string {
	t.Helper()
	d := &declarer{of: of, imports: map[string]bool{}, seen: map[*types.TypeName]bool{}}
	for _, name := range of.Scope().Names() {
		switch o := of.Scope().Lookup(name).(type) {
		case *types.TypeName:
			if o.Exported() {
				d.todo = append(d.todo, o)
			}
		default:
			if o.Exported() {
				d.object(o)
			}
		}
	}
	for len(d.todo) > 0 {
		o := d.todo[0]
		d.todo = d.todo[1:]
		if !d.seen[o] {
			d.seen[o] = true
			d.typeName(o)
		}
	}
	var head strings.Builder
	fmt.Fprintf(&head, "package %s\n\nimport (\n", of.Name())
	for _, path := range slices.Sorted(maps.Keys(d.imports)) {
		fmt.Fprintf(&head, "%q\n", path)
	}
	text, err := format.Source([]byte(head.String() + ")\n" + d.out.String()))
	if err != nil {
		t.Fatalf("%v\n%s", err, head.String()+")\n"+d.out.String())
	}
	return string(text)
}

// own marks the types of the package itself in the text of a type.
const own = "§"

// name is the qualifier of types in the file.
func (d *declarer) name(p *types.Package) string {
	if p == d.of {
		return own
	}
	d.imports[p.Path()] = true
	return p.Name()
}

// blank matches the compiler's names for unnamed results beside named ones.
var blank = regexp.MustCompile(`#rv\d+`)

// text writes a type, and notes the types of the package that are in it.
func (d *declarer) text(of types.Type) string {
	text := blank.ReplaceAllString(types.TypeString(of, d.name), "_")
	for _, m := range regexp.MustCompile(own+`\.(\w+)`).FindAllStringSubmatch(text, -1) {
		d.todo = append(d.todo, d.of.Scope().Lookup(m[1]).(*types.TypeName))
	}
	return strings.ReplaceAll(text, own+".", "")
}

func (d *declarer) object(o types.Object) {
	switch o := o.(type) {
	case *types.Const:
		of := ""
		if b, isBasic := o.Type().(*types.Basic); !isBasic || b.Info()&types.IsUntyped == 0 {
			of = d.text(o.Type())
		}
		fmt.Fprintf(&d.out, "const %s %s = %s\n", o.Name(), of, o.Val().ExactString())
	case *types.Var:
		fmt.Fprintf(&d.out, "var %s %s\n", o.Name(), d.text(o.Type()))
	case *types.Func:
		fmt.Fprintf(&d.out, "func %s%s\n", o.Name(), strings.TrimPrefix(d.text(o.Type()), "func"))
	}
}

func (d *declarer) typeName(o *types.TypeName) {
	if o.IsAlias() {
		fmt.Fprintf(&d.out, "\ntype %s = %s\n", o.Name(), d.text(types.Unalias(o.Type())))
		return
	}
	fmt.Fprintf(&d.out, "\ntype %s %s\n", o.Name(), d.underlying(o.Type().Underlying()))
	named, _ := o.Type().(*types.Named)
	for m := range named.Methods() {
		if m.Exported() {
			fmt.Fprintf(&d.out, "func (%s) %s%s\n", d.text(m.Signature().Recv().Type()), m.Name(), strings.TrimPrefix(d.text(m.Type()), "func"))
		}
	}
}

// underlying writes a type, without the unexported fields of a struct. A blank field stands for those that make it
// incomparable.
func (d *declarer) underlying(of types.Type) string {
	s, isStruct := of.(*types.Struct)
	if !isStruct {
		return d.text(of)
	}
	var b strings.Builder
	b.WriteString("struct {\n")
	for f := range s.Fields() {
		hiddenAndIncomparable := !f.Exported() && !types.Comparable(f.Type())
		if hiddenAndIncomparable {
			b.WriteString("_ [0]func()\n")
			break
		}
	}
	for f := range s.Fields() {
		switch {
		case f.Embedded():
			fmt.Fprintf(&b, "%s\n", d.text(f.Type()))
		case f.Exported():
			fmt.Fprintf(&b, "%s %s\n", f.Name(), d.text(f.Type()))
		}
	}
	return b.String() + "}"
}

// Exactly the incompatible changes of exported names are detected.
func TestOnlyIncompatibleGoChangesAreDetected(t *testing.T) {
	const was = `package p
const Word = "a"
const Most = 10
type Options struct { Name string; more int }
func (Options) Check() error { return nil }
type Source interface { Get(key string) error }
func New(o Options) error { return nil }
type List struct { hidden []int }
`
	for _, tt := range []struct{ old, now, want string }{
		{"", "", ""},
		{"Name string", "Name string; Other int", ""},
		{"Name string", "Name string; Other []byte", "p.Options: old is comparable, new is not"},
		{"more int", "more []int", "p.Options: old is comparable, new is not"},
		{"Name string; ", "", "p.Options.Name: removed"},
		{"Name string", "Name []byte", "p.Options.Name: changed from string to []byte"},
		{"New(o Options)", "New(o Options, more ...int)", "p.New: changed from func(Options) error to func(Options, ...int) error"},
		{"New(o Options)", "New(other Options)", ""},
		{"func New", "func new", "p.New: removed"},
		{"Get(key string) error", "Get(key string) error; Put()", "p.Source.Put: added"},
		{"(Options) Check", "(Options) check", "p.Options.Check: removed"},
		{`"a"`, `"b"`, `p.Word: value changed from "a" to "b"`},
		{"10", "20", "p.Most: value changed from 10 to 20"},
		{"more int", "less int", ""},
		{"type Source", "type More struct{}\ntype Source", ""},
	} {
		var both [2]*types.Package
		for i, text := range []string{was, strings.Replace(was, tt.old, tt.now, 1)} {
			p, err := oneFile("p", text, nil)
			if err != nil {
				t.Fatal(err)
			}
			both[i] = p
		}
		kept, err := oneFile("p", declarations(t, both[0]), nil)
		if err != nil {
			t.Fatal(err)
		}
		got := strings.Join(goBreaks(kept, both[1]), "\n")
		if (tt.want == "") != (got == "") || !strings.Contains(got, tt.want) {
			t.Errorf("%q became %q:\ngot  %s\nwant %s", tt.old, tt.now, got, tt.want)
		}
	}
}
