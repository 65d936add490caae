package main

import (
	"fmt"
	"go/ast"
	"go/build"
	"go/constant"
	"go/parser"
	"go/token"
	"go/types"
	"io/fs"
	"maps"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/console"
)

// program is the syntax of the commands with their types.
type program struct {
	types.Info

	fset  *token.FileSet
	files []*ast.File
	funcs map[string]*ast.FuncDecl
}

// commandSources returns the source files of this package and of each package below it, as
// a release builds them.
func commandSources(t *testing.T) (packages [][]string) {
	t.Helper()
	folders := []string{"."}
	err := filepath.WalkDir("internal", func(path string, _ fs.DirEntry, err error) error {
		if filepath.Base(path) == "doc.go" {
			folders = append(folders, filepath.Dir(path))
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	for _, folder := range folders {
		packages = append(packages, sourcesIn(t, folder))
	}
	return packages
}

// sourcesIn returns the source files of the package in a folder.
func sourcesIn(t *testing.T, folder string) (paths []string) {
	t.Helper()
	p, err := build.ImportDir(folder, 0)
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range p.GoFiles {
		paths = append(paths, filepath.Join(p.Dir, name))
	}
	return paths
}

// readProgram reads the commands, and any further packages.
func readProgram(t *testing.T, furtherPackages ...[]string) *program {
	t.Helper()
	p := &program{
		Info: types.Info{Types: map[ast.Expr]types.TypeAndValue{}, Defs: map[*ast.Ident]types.Object{}, Uses: map[*ast.Ident]types.Object{}},
		fset: token.NewFileSet(), funcs: map[string]*ast.FuncDecl{},
	}
	for _, paths := range append(commandSources(t), furtherPackages...) {
		var files []*ast.File
		for _, path := range paths {
			f, err := parser.ParseFile(p.fset, path, nil, parser.SkipObjectResolution)
			if err != nil {
				t.Fatal(err)
			}
			files = append(files, f)
		}
		if _, err := (&types.Config{Importer: treeOf(t)}).Check(filepath.Join("tidal/cmd/tidal", filepath.Dir(paths[0])), p.fset, files, &p.Info); err != nil {
			t.Fatal(err)
		}
		p.files = append(p.files, files...)
	}
	for _, f := range p.files {
		for _, d := range f.Decls {
			if d, ok := d.(*ast.FuncDecl); ok {
				p.funcs[p.Defs[d.Name].(*types.Func).FullName()] = d
			}
		}
	}
	return p
}

// outputToday has the fields of the JSON that each command with -o can print, found in
// the syntax of all functions that its action leads to.
func outputToday(t *testing.T) releasedFacts {
	t.Helper()
	p, o := readProgram(t, sourcesIn(t, "../../roll/operate")), releasedFacts{}
	p.linkDisplayOfRolls()
	actions := p.actions()
	closures := p.closures()
	eachDocumentedCommand(func(called string, c *cli.Command) {
		if c.Action == nil || !slices.Contains(console.FlagNames(c.Flags), "output") {
			return
		}
		under, before := "tidal "+called+" ", len(o)
		seen := map[types.Object]bool{}
		todo := []ast.Node{actions[[2]string{c.Name, c.Usage}]}
		if todo[0] == nil {
			t.Fatalf("no literal has the action of tidal %s", called)
		}
		for len(todo) > 0 {
			body := todo[0]
			todo = todo[1:]
			p.printed(o, under, body)
			ast.Inspect(body, func(n ast.Node) bool {
				if name, ok := n.(*ast.Ident); ok {
					if f, ok := p.Uses[name].(*types.Func); ok && p.funcs[f.FullName()] != nil && !seen[f] {
						seen[f] = true
						todo = append(todo, p.funcs[f.FullName()])
					}
					if variable := p.Uses[name]; closures[variable] != nil && !seen[variable] {
						seen[variable] = true
						todo = append(todo, closures[variable])
					}
				}
				return true
			})
		}
		if len(o) == before {
			t.Errorf("tidal %s: no JSON was found that it prints", called)
		}
	})
	return o
}

// linkDisplayOfRolls lets the methods of the interfaces through which package operate prints lead to the code of
// `tidal roll` that implements them.
func (p *program) linkDisplayOfRolls() {
	interfaceOfType := map[string]string{"printer": "Display", "progress": "Progress"}
	for name, declaration := range maps.Clone(p.funcs) {
		for typeName, interfaceName := range interfaceOfType {
			if method, isMethod := strings.CutPrefix(name, "(*tidal/cmd/tidal/internal/commands/roll."+typeName+")."); isMethod {
				p.funcs["(tidal/roll/operate."+interfaceName+")."+method] = declaration
			}
		}
	}
}

// closures returns the function of each variable that is defined as in `name := func() {}`.
func (p *program) closures() map[types.Object]*ast.FuncLit {
	all := map[types.Object]*ast.FuncLit{}
	for _, file := range p.files {
		for n := range ast.Preorder(file) {
			assignment, ok := n.(*ast.AssignStmt)
			if !ok {
				continue
			}
			name, isName := assignment.Lhs[0].(*ast.Ident)
			function, isFunction := assignment.Rhs[0].(*ast.FuncLit)
			if isName && isFunction && p.Defs[name] != nil {
				all[p.Defs[name]] = function
			}
		}
	}
	return all
}

// actions returns the actions of all literals of commands, by name and usage.
func (p *program) actions() map[[2]string]ast.Node {
	all := map[[2]string]ast.Node{}
	for _, file := range p.files {
		ast.Inspect(file, func(n ast.Node) bool {
			list, ok := n.(*ast.CompositeLit)
			if !ok {
				return true
			}
			keys := map[string]ast.Expr{}
			for _, e := range list.Elts {
				if pair, ok := e.(*ast.KeyValueExpr); ok {
					keys[types.ExprString(pair.Key)] = pair.Value
				}
			}
			if keys["Action"] != nil {
				all[[2]string{p.text(keys["Name"]), p.text(keys["Usage"])}] = keys["Action"]
			}
			return true
		})
	}
	return all
}

// text returns the value of a constant text, "" for another expression.
func (p *program) text(x ast.Expr) string {
	if v := p.Types[x].Value; v != nil && v.Kind() == constant.String {
		return constant.StringVal(v)
	}
	return ""
}

// printed adds the fields of the values that a function prints as JSON.
func (p *program) printed(o releasedFacts, under string, body ast.Node) {
	writes := false
	ast.Inspect(body, func(n ast.Node) bool {
		name, ok := n.(*ast.Ident)
		writes = writes || (ok && name.Name == "Stdout")
		return true
	})
	ast.Inspect(body, func(n ast.Node) bool {
		call, ok := n.(*ast.CallExpr)
		if !ok || len(call.Args) == 0 {
			return true
		}
		f, ok := call.Fun.(*ast.SelectorExpr)
		if ok && (f.Sel.Name == "WriteJSON" || f.Sel.Name == "writeLine" || (writes && f.Sel.Name == "Marshal")) {
			p.value(o, under, call.Args[0])
		}
		return true
	})
}

// value adds the fields of an expression, which may be a map that is written out.
func (p *program) value(o releasedFacts, under string, x ast.Expr) {
	if list, ok := x.(*ast.CompositeLit); ok {
		if _, isMap := p.Types[list].Type.Underlying().(*types.Map); isMap {
			for _, e := range list.Elts {
				pair := e.(*ast.KeyValueExpr)
				at := "." + constant.StringVal(p.Types[pair.Key].Value)
				o[under+at] = []string{jsonKind(p.Types[pair.Value].Type), "always"}
				jsonFields(o, under, at, p.Types[pair.Value].Type)
			}
			return
		}
	}
	jsonFields(o, under, "", p.Types[x].Type)
}

// jsonFields adds the fields that encoding/json makes of a type.
func jsonFields(o releasedFacts, under, at string, of types.Type) {
	switch t := of.Underlying().(type) {
	case *types.Pointer:
		jsonFields(o, under, at, t.Elem())
	case *types.Slice:
		if jsonKind(t) == "array" {
			o[under+at+"[]"] = []string{jsonKind(t.Elem())}
			jsonFields(o, under, at+"[]", t.Elem())
		}
	case *types.Map:
		o[under+at+".*"] = []string{jsonKind(t.Elem())}
		jsonFields(o, under, at+".*", t.Elem())
	case *types.Struct:
		if jsonKind(of) != "object" {
			return
		}
		for i := range t.NumFields() {
			f := t.Field(i)
			name, options, _ := strings.Cut(reflect.StructTag(t.Tag(i)).Get("json"), ",")
			switch {
			case f.Embedded() && name == "":
				jsonFields(o, under, at, f.Type())
				continue
			case !f.Exported() || name == "-":
				continue
			case name == "":
				name = f.Name()
			}
			facts := []string{jsonKind(f.Type())}
			if !strings.Contains(options, "omit") {
				facts = append(facts, "always")
			}
			o[fmt.Sprint(under, at, ".", name)] = facts
			jsonFields(o, under, at+"."+name, f.Type())
		}
	}
}

// jsonKind names the type of a value as docs/openapi.json does.
func jsonKind(of types.Type) string {
	methods := types.NewMethodSet(of)
	switch {
	case of.String() == "time.Time":
		return "string date-time"
	case methods.Lookup(nil, "MarshalJSON") != nil:
		return "any JSON"
	case methods.Lookup(nil, "MarshalText") != nil:
		return "string"
	}
	switch t := of.Underlying().(type) {
	case *types.Pointer:
		return jsonKind(t.Elem())
	case *types.Slice:
		if b, ok := t.Elem().Underlying().(*types.Basic); ok && b.Kind() == types.Byte {
			return "string"
		}
		return "array"
	case *types.Basic:
		switch {
		case t.Info()&types.IsString != 0:
			return "string"
		case t.Info()&types.IsBoolean != 0:
			return "boolean"
		case t.Info()&types.IsInteger != 0:
			return "integer"
		}
		return "number"
	case *types.Interface:
		return "any JSON"
	}
	return "object"
}
