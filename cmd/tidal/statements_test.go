package main_test

import (
	"go/ast"
	"go/parser"
	"go/token"
	"strings"
	"testing"
)

// denseStatements returns the places where a header hides an action, or where && meets || without parentheses.
func denseStatements(t *testing.T, path, text string) (found []string) {
	t.Helper()
	fset := token.NewFileSet()
	f, err := parser.ParseFile(fset, path, text, parser.SkipObjectResolution)
	if err != nil {
		t.Fatal(err)
	}
	ast.Inspect(f, func(n ast.Node) bool {
		var header ast.Stmt
		switch n := n.(type) {
		case *ast.IfStmt:
			header = n.Init
		case *ast.SwitchStmt:
			header = n.Init
		case *ast.TypeSwitchStmt:
			header = n.Init
		case *ast.BinaryExpr:
			if n.Op == token.LOR && (isAnd(n.X) || isAnd(n.Y)) {
				found = append(found, fset.Position(n.Pos()).String()+": put parentheses around the operands of &&")
			}
		}
		if header != nil && !declaresOrAssignsError(header) {
			found = append(found, fset.Position(header.Pos()).String()+": a header only declares variables or assigns an error; give this its own line")
		}
		return true
	})
	return found
}

func isAnd(e ast.Expr) bool {
	b, ok := e.(*ast.BinaryExpr)
	return ok && b.Op == token.LAND
}

func declaresOrAssignsError(s ast.Stmt) bool {
	a, ok := s.(*ast.AssignStmt)
	if !ok {
		return false
	}
	if a.Tok == token.DEFINE {
		return true
	}
	last := a.Lhs[len(a.Lhs)-1]
	if field, isField := last.(*ast.SelectorExpr); isField {
		last = field.Sel
	}
	name, ok := last.(*ast.Ident)
	return ok && a.Tok == token.ASSIGN && len(a.Rhs) == 1 && (name.Name == "err" || strings.HasSuffix(name.Name, "Err"))
}

func TestStatementsArePlain(t *testing.T) {
	for path, text := range projectFiles(t, ".go") {
		for _, finding := range denseStatements(t, path, text) {
			t.Error(finding)
		}
	}
}

func TestOnlyDenseStatementsAreFound(t *testing.T) {
	for statement, dense := range map[string]bool{
		"if mu.Lock(); a {}":               true,
		"if c <- a; b {}":                  true,
		"if n++; a {}":                     true,
		"switch a = f(); {}":               true,
		"if a, err = 0, f(); b {}":         true,
		"_ = a && b || c":                  true,
		"_ = (a && b) || c":                false,
		"if a, ok := m[k]; ok {}":          false,
		"if s.a, err = f(); err != nil {}": false,
	} {
		if found := denseStatements(t, "p.go", "package p\nfunc _() { "+statement+" }"); (len(found) > 0) != dense {
			t.Errorf("%s: %v", statement, found)
		}
	}
}
