package main

import (
	"cmp"
	"go/ast"
	"go/doc"
	"go/parser"
	"go/scanner"
	"go/token"
	"go/types"
	"path"
	"regexp"
	"slices"
	"strings"
)

// goPackage is the Go code of a folder.
type goPackage struct {
	tests        []string // also fuzz targets, and examples with output
	raceTests    []string // likewise, in a build for the race detector
	isConcurrent bool
	// declarations has the test code by name. A method is filed under its type, because an interface may call it.
	declarations map[string][]*declaration
}

// declaration is a function, or a group of types, constants or variables.
type declaration struct {
	code string // without comments and layout
	uses []symbol
}

// symbol is a name that may be declared at the top of a folder's package.
type symbol struct{ dir, name string }

// builds says which builds have a file.
type builds struct{ plain, race bool }

func (p *goPackage) add(name string, content []byte, in builds) error {
	file, err := parser.ParseFile(token.NewFileSet(), name, content, parser.ParseComments|parser.SkipObjectResolution)
	if err != nil {
		return err
	}
	p.isConcurrent = p.isConcurrent || isConcurrent(file)
	if strings.HasSuffix(name, "_test.go") && in.plain {
		p.tests = append(p.tests, testsIn(file)...)
	}
	if strings.HasSuffix(name, "_test.go") && in.race {
		p.raceTests = append(p.raceTests, testsIn(file)...)
	}
	if !isTestCode(name) {
		return nil
	}
	imports := importsOf(file)
	for _, node := range file.Decls {
		d := &declaration{code: tokensOf(content[node.Pos()-file.FileStart : node.End()-file.FileStart])}
		d.findUses(node, path.Dir(name), imports)
		for _, declared := range namesOf(node) {
			p.declarations[declared] = append(p.declarations[declared], d)
		}
	}
	return nil
}

func isConcurrent(file *ast.File) bool {
	for node := range ast.Preorder(file) {
		switch node := node.(type) {
		case *ast.GoStmt:
			return true
		case *ast.SelectorExpr:
			if slices.Contains([]string{"Go", "TryGo", "AfterFunc", "Mutex", "RWMutex"}, node.Sel.Name) {
				return true
			}
		}
	}
	return false
}

func testsIn(file *ast.File) (tests []string) {
	isTest := regexp.MustCompile(`^(Test|Fuzz)($|\P{Ll})`).MatchString
	for _, node := range file.Decls {
		f, ok := node.(*ast.FuncDecl)
		if ok && f.Recv == nil && f.Name.Name != "TestMain" && isTest(f.Name.Name) {
			tests = append(tests, f.Name.Name)
		}
	}
	for _, example := range doc.Examples(file) {
		if example.Output != "" || example.EmptyOutput {
			tests = append(tests, "Example"+example.Name)
		}
	}
	return tests
}

// importsOf returns the folders of the imported packages of tidal, by the names that the file calls them.
func importsOf(file *ast.File) map[string]string {
	folders := map[string]string{}
	for _, spec := range file.Imports {
		dir, ours := strings.CutPrefix(strings.Trim(spec.Path.Value, `"`), module)
		if ours && spec.Name != nil {
			folders[spec.Name.Name] = dir
		} else if ours {
			folders[path.Base(dir)] = dir
		}
	}
	return folders
}

func tokensOf(source []byte) string {
	var s scanner.Scanner
	s.Init(token.NewFileSet().AddFile("", -1, len(source)), source, nil, 0)
	var text strings.Builder
	for {
		_, kind, literal := s.Scan()
		if kind == token.EOF {
			return text.String()
		}
		text.WriteString(cmp.Or(literal, kind.String()))
		text.WriteByte(' ')
	}
}

// findUses goes by names alone. It may so find a use that is none, which only repeats a test.
func (d *declaration) findUses(root ast.Node, dir string, imports map[string]string) {
	for node := range ast.Preorder(root) {
		switch node := node.(type) {
		case *ast.Ident:
			d.uses = append(d.uses, symbol{dir, node.Name})
		case *ast.SelectorExpr:
			if pkg, ok := node.X.(*ast.Ident); ok && imports[pkg.Name] != "" {
				d.uses = append(d.uses, symbol{imports[pkg.Name], node.Sel.Name})
			}
		}
	}
}

// namesOf returns the names through which code reaches a declaration.
func namesOf(node ast.Decl) (names []string) {
	switch node := node.(type) {
	case *ast.FuncDecl:
		names = append(names, node.Name.Name)
		if node.Recv != nil {
			receiver, _, _ := strings.Cut(types.ExprString(node.Recv.List[0].Type), "[")
			names = append(names, strings.TrimPrefix(receiver, "*"))
		}
	case *ast.GenDecl:
		for _, spec := range node.Specs {
			switch spec := spec.(type) {
			case *ast.TypeSpec:
				names = append(names, spec.Name.Name)
			case *ast.ValueSpec:
				for _, name := range spec.Names {
					names = append(names, name.Name)
				}
			}
		}
	}
	return names
}

// reachedBy returns the test code that a test reaches, in its own package and in the harness.
func (c *checkout) reachedBy(dir, test string) (code []*declaration) {
	reached := map[*declaration]bool{}
	var visit func(s symbol)
	visit = func(s symbol) {
		pkg := c.packages[s.dir]
		if pkg == nil {
			return
		}
		// A package runs its initializers for every test that uses it.
		for _, d := range slices.Concat(pkg.declarations[s.name], pkg.declarations["init"], pkg.declarations["_"]) {
			if reached[d] {
				continue
			}
			reached[d] = true
			code = append(code, d)
			for _, used := range d.uses {
				visit(used)
			}
		}
	}
	visit(symbol{dir, "TestMain"})
	visit(symbol{dir, test})
	return code
}
