package main

import (
	"go/ast"
	"go/token"
	"go/types"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// headingsName is the name of WriteTable's parameter, and of every variable, field, parameter and result on the way there.
const headingsName = "headings"

// tablesInSource returns every form of every table that reaches WriteTable, as lines of columns.txt. It fails the test
// for headings that it cannot follow, so that no table escapes the record.
func tablesInSource(t *testing.T) (lines []string) {
	t.Helper()
	p := readProgram(t)
	for _, file := range p.files {
		path := filepath.ToSlash(p.fset.Position(file.Pos()).Filename)
		aligns := slices.ContainsFunc(file.Imports, func(i *ast.ImportSpec) bool { return i.Path.Value == `"text/tabwriter"` })
		if aligns && path != "help.go" {
			t.Errorf("%s aligns columns by itself: use WriteTable", path)
		}
		for _, d := range file.Decls {
			f, ok := d.(*ast.FuncDecl)
			if !ok {
				continue
			}
			r := &headingsReader{program: p, t: t, function: p.Defs[f.Name].(*types.Func)}
			ast.PreorderStack(f, nil, r.visit)
			forms := slices.Concat(r.complete, r.current)
			slices.SortFunc(forms, slices.Compare)
			for _, form := range slices.CompactFunc(forms, slices.Equal) {
				lines = append(lines, columnsLine(recordedName(file.Name.Name), form))
			}
		}
	}
	return lines
}

// recordedName returns the name under which the records of releases list the tables of a package.
func recordedName(packageName string) string {
	switch packageName {
	case "listing":
		return "view"
	}
	return packageName
}

// headingsReader follows the headings through one function.
type headingsReader struct {
	*program

	t        *testing.T
	function *types.Func
	current  [][]string // the values that its headings can have at this point
	complete [][]string
}

func (r *headingsReader) visit(n ast.Node, parents []ast.Node) bool {
	switch n := n.(type) {
	case *ast.AssignStmt:
		for i, to := range n.Lhs {
			conditional := n.Tok != token.DEFINE && slices.ContainsFunc(parents, isBranch)
			r.assign(to, n.Rhs[min(i, len(n.Rhs)-1)], conditional)
		}
	case *ast.KeyValueExpr:
		r.assign(n.Key, n.Value, false)
	case *ast.CallExpr:
		f := r.callee(n)
		if f == nil {
			break
		}
		if i := indexOfVariable(f.Signature().Params(), headingsName); i >= 0 && !r.isReadElsewhere(n.Args[i]) {
			r.complete = append(r.complete, r.forms(n.Args[i])...)
		}
	}
	return true
}

// isReadElsewhere reports whether an argument only passes on headings that are read where they are assigned.
func (r *headingsReader) isReadElsewhere(x ast.Expr) bool {
	if call, ok := x.(*ast.CallExpr); ok {
		f := r.callee(call)
		return f != nil && indexOfVariable(f.Signature().Results(), headingsName) == 0
	}
	if strings.HasSuffix(r.function.FullName(), ".blockTable).flush") {
		return true
	}
	return isHeadings(x) && (len(r.current) > 0 || indexOfVariable(r.function.Signature().Params(), headingsName) >= 0)
}

func (r *headingsReader) assign(to, value ast.Expr, conditional bool) {
	var next [][]string
	element, isElement := to.(*ast.IndexExpr)
	switch {
	case isHeadings(to):
		next = r.forms(value)
	case isElement && isHeadings(element.X):
		for _, form := range r.current {
			for _, text := range r.texts(value) {
				changed := slices.Clone(form)
				changed[r.number(element.Index, form)] = text
				next = append(next, changed)
			}
		}
	default:
		return
	}
	if conditional {
		r.current = append(r.current, next...)
		return
	}
	if _, isNewTable := value.(*ast.CompositeLit); isNewTable {
		r.complete = append(r.complete, r.current...)
	}
	r.current = next
}

// forms returns the values that a list of headings can have.
func (r *headingsReader) forms(x ast.Expr) (all [][]string) {
	switch x := x.(type) {
	case *ast.CompositeLit:
		all = r.extend([][]string{nil}, x.Elts)
	case *ast.SliceExpr:
		if x.Low != nil || x.High == nil {
			break
		}
		for _, form := range r.forms(x.X) {
			all = append(all, form[:r.number(x.High, form)])
		}
	case *ast.CallExpr:
		if types.ExprString(x.Fun) != "append" {
			break
		}
		if field, ok := x.Args[1].(*ast.SelectorExpr); ok && len(r.current) == 0 {
			return [][]string{r.texts(field)} // a loop over a list of columns
		}
		all = r.extend(r.forms(x.Args[0]), x.Args[1:])
	default:
		if isHeadings(x) {
			all = r.current
		}
	}
	if len(all) == 0 {
		r.cannotFollow(x)
	}
	return all
}

func (r *headingsReader) extend(forms [][]string, more []ast.Expr) [][]string {
	for _, x := range more {
		var longer [][]string
		for _, text := range r.texts(x) {
			for _, form := range forms {
				longer = append(longer, append(slices.Clone(form), text))
			}
		}
		forms = longer
	}
	return forms
}

// texts returns the values of one heading: a constant, all arguments for a parameter, or all literals for a field.
func (r *headingsReader) texts(x ast.Expr) (all []string) {
	if text := r.text(x); text != "" {
		return []string{text}
	}
	variable := r.Uses[lastName(x)]
	for _, file := range r.files {
		for n := range ast.Preorder(file) {
			switch n := n.(type) {
			case *ast.CallExpr:
				all = append(all, r.argumentTexts(n, variable)...)
			case *ast.CompositeLit:
				all = append(all, r.fieldTexts(n, variable)...)
			}
		}
	}
	if len(all) == 0 {
		r.cannotFollow(x)
	}
	return all
}

func (r *headingsReader) argumentTexts(call *ast.CallExpr, parameter types.Object) []string {
	f := r.callee(call)
	if f == nil || f.Name() != r.function.Name() || f.FullName() != r.function.FullName() {
		return nil
	}
	parameters := r.function.Signature().Params()
	for i := range parameters.Len() {
		if parameters.At(i) == parameter {
			return r.texts(call.Args[i])
		}
	}
	return nil
}

// fieldTexts adds a ? to the heading of a column that has a condition in its field needed.
func (r *headingsReader) fieldTexts(literal *ast.CompositeLit, field types.Object) []string {
	fields, ok := r.TypeOf(literal).Underlying().(*types.Struct)
	if !ok {
		return nil
	}
	var all []string
	var mark string
	for i, value := range literal.Elts {
		var of types.Object = fields.Field(i)
		if pair, keyed := value.(*ast.KeyValueExpr); keyed {
			of, value = r.Uses[lastName(pair.Key)], pair.Value
		}
		if of == field {
			all = r.texts(value)
		}
		if of.Name() == "needed" && !r.Types[value].IsNil() {
			mark = "?"
		}
	}
	for i := range all {
		all[i] += mark
	}
	return all
}

// number evaluates an index into a form, which may depend on its length.
func (r *headingsReader) number(x ast.Expr, form []string) int {
	text := strings.ReplaceAll(types.ExprString(x), "len("+headingsName+")", strconv.Itoa(len(form)))
	result, err := types.Eval(r.fset, nil, token.NoPos, text)
	if err != nil {
		r.cannotFollow(x)
	}
	n, err := strconv.Atoi(result.Value.String())
	if err != nil {
		r.cannotFollow(x)
	}
	return n
}

func (r *headingsReader) cannotFollow(x ast.Expr) {
	r.t.Fatalf("%s: cannot tell the columns of %s: use constants, in a literal or in a variable named %s", r.fset.Position(x.Pos()), types.ExprString(x), headingsName)
}

// callee returns nil unless a call names a function or a method.
func (r *headingsReader) callee(call *ast.CallExpr) *types.Func {
	f, _ := r.Uses[lastName(call.Fun)].(*types.Func)
	return f
}

// lastName returns b of the expressions b and a.b, and otherwise nil.
func lastName(x ast.Expr) *ast.Ident {
	if selector, ok := x.(*ast.SelectorExpr); ok {
		return selector.Sel
	}
	name, _ := x.(*ast.Ident)
	return name
}

func isHeadings(x ast.Expr) bool {
	name := lastName(x)
	return name != nil && name.Name == headingsName
}

func isBranch(n ast.Node) bool {
	switch n.(type) {
	case *ast.IfStmt, *ast.CaseClause:
		return true
	}
	return false
}

func indexOfVariable(list *types.Tuple, name string) int {
	return slices.IndexFunc(slices.Collect(list.Variables()), func(v *types.Var) bool { return v.Name() == name })
}
