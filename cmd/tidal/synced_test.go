package main_test

import (
	"go/ast"
	"go/parser"
	"go/token"
	"path/filepath"
	"strings"
	"testing"
)

// A function that creates and renames a file must sync it first.
// Otherwise a crash can leave an empty key or journal, which no ordinary test would show.
func TestFilesAreSyncedBeforeRename(t *testing.T) {
	seen := 0
	for _, p := range packages(t) {
		files, err := filepath.Glob(filepath.Join(root, p.path(), "*.go"))
		if err != nil {
			t.Fatal(err)
		}
		for _, path := range files {
			if strings.HasSuffix(path, "_test.go") {
				continue
			}
			file, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.SkipObjectResolution)
			if err != nil {
				t.Fatal(err)
			}
			for _, d := range file.Decls {
				f, ok := d.(*ast.FuncDecl)
				if !ok {
					continue
				}
				at := lastCalls(f)
				renamed := max(at["Rename"], at["Finish"]) // the latter of a files.Draft
				if renamed == 0 || max(at["Create"], at["CreateTemp"], at["OpenFile"], at["NewDraft"]) == 0 {
					continue
				}
				seen++
				if at["Sync"] == 0 || at["Sync"] > renamed {
					t.Errorf("%s: %s renames what it has not synced", path, f.Name.Name)
				}
			}
		}
	}
	if seen < 4 {
		t.Errorf("%d places that make files and rename them: the test sees too little", seen)
	}
}

// lastCalls returns where in a function each method or function of a package is called
// last.
func lastCalls(f *ast.FuncDecl) map[string]token.Pos {
	at := map[string]token.Pos{}
	ast.Inspect(f, func(n ast.Node) bool {
		if call, ok := n.(*ast.CallExpr); ok {
			if s, ok := call.Fun.(*ast.SelectorExpr); ok {
				at[s.Sel.Name] = max(at[s.Sel.Name], s.Pos())
			}
		}
		return true
	})
	return at
}
