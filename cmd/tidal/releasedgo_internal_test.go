package main

import (
	"bytes"
	"fmt"
	"go/ast"
	"go/build"
	"go/importer"
	"go/parser"
	"go/token"
	"go/types"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
)

const (
	clientPackage = "tidal/node/client"
	apiPackage    = "tidal/node/api"
)

// readTree returns an importer for the packages of this tree. It asks the go command, which compiles what has changed.
var readTree = sync.OnceValues(func() (types.Importer, error) {
	cmd := exec.Command("go", "list", "-buildvcs=false", "-deps", "-export", "-f", "{{.ImportPath}}\t{{.Export}}", "./cmd/tidal", "./examples/...")
	cmd.Dir = "../.."
	cmd.Env = append(os.Environ(), "CGO_ENABLED=0") // as the released binary
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		return nil, fmt.Errorf("go list: %w\n%s", err, stderr.Bytes())
	}

	files := map[string]string{}
	for line := range strings.Lines(string(out)) {
		path, file, _ := strings.Cut(strings.TrimSpace(line), "\t")
		files[path] = file
	}
	open := func(path string) (io.ReadCloser, error) { return os.Open(files[path]) }
	return importer.ForCompiler(token.NewFileSet(), "gc", open), nil
})

func treeOf(t *testing.T) types.Importer {
	t.Helper()
	tree, err := readTree()
	if err != nil {
		t.Fatal(err)
	}
	return tree
}

// goNamesToday has the exported names of node/client, and the types of node/api that they lead to. The few other names
// that are promised, such as those of pki, are held by TestReleasedProgramsStillCompile.
func goNamesToday(t *testing.T) releasedFacts {
	t.Helper()
	client, err := treeOf(t).Import(clientPackage)
	if err != nil {
		t.Fatal(err)
	}
	apiTypes, err := treeOf(t).Import(apiPackage)
	if err != nil {
		t.Fatal(err)
	}

	names := &goNames{facts: releasedFacts{}}
	for _, name := range client.Scope().Names() {
		names.addObject(client.Scope().Lookup(name))
	}

	// A constant such as api.CodeRowNotFound belongs to its type, although no signature mentions it.
	for _, name := range apiTypes.Scope().Names() {
		constant, isConstant := apiTypes.Scope().Lookup(name).(*types.Const)
		if isConstant && names.facts[goText(constant.Type())] != nil {
			names.addObject(constant)
		}
	}
	return names.facts
}

// goNames collects exported names with their types.
type goNames struct{ facts releasedFacts }

func (g *goNames) addObject(object types.Object) {
	name := object.Pkg().Name() + "." + object.Name()
	if !object.Exported() || g.facts[name] != nil {
		return
	}

	named, isNamed := object.Type().(*types.Named)
	if _, isType := object.(*types.TypeName); !isType || !isNamed {
		g.add(name, object.Type())
		return
	}

	if fields, isStruct := named.Underlying().(*types.Struct); isStruct {
		g.facts[name] = []string{"struct"}
		for field := range fields.Fields() {
			if field.Exported() {
				g.add(name+"."+field.Name(), field.Type())
			}
		}
	} else {
		g.add(name, named.Underlying())
	}

	for method := range named.Methods() {
		if method.Exported() {
			g.add(name+"."+method.Name(), method.Type())
		}
	}
}

// add records a name, and then the types of node/api that its own type mentions.
func (g *goNames) add(name string, of types.Type) {
	g.facts[name] = []string{goText(of)}
	g.follow(of)
}

func (g *goNames) follow(of types.Type) {
	switch of := types.Unalias(of).(type) {
	case *types.Named:
		if of.Obj().Pkg() != nil && of.Obj().Pkg().Path() == apiPackage {
			g.addObject(of.Obj())
		}
		for argument := range of.TypeArgs().Types() {
			g.follow(argument)
		}
	case *types.Signature:
		g.follow(of.Params())
		g.follow(of.Results())
	case *types.Tuple:
		for variable := range of.Variables() {
			g.follow(variable.Type())
		}
	case *types.Map:
		g.follow(of.Key())
		g.follow(of.Elem())
	case interface{ Elem() types.Type }: // a pointer, slice, array or channel
		g.follow(of.Elem())
	}
}

// goText writes a type as one fact. It leaves out the names of parameters, on which no program depends.
func goText(of types.Type) string {
	if signature, isSignature := of.(*types.Signature); isSignature {
		of = types.NewSignatureType(nil, nil, nil, withoutNames(signature.Params()), withoutNames(signature.Results()), signature.Variadic())
	}
	text := types.TypeString(of, (*types.Package).Name)
	return strings.ReplaceAll(text, ", ", ",")
}

func withoutNames(tuple *types.Tuple) *types.Tuple {
	var variables []*types.Var
	for variable := range tuple.Variables() {
		variables = append(variables, types.NewParam(token.NoPos, nil, "", variable.Type()))
	}
	return types.NewTuple(variables...)
}

// This test compiles the Go examples of the previous release.
func TestReleasedProgramsStillCompile(t *testing.T) {
	for _, example := range []string{"go-client", "application"} {
		if *record != "" {
			recordExample(t, example)
		}

		paths, err := filepath.Glob(filepath.Join(releasedDir, previousRelease(t), "programs", example, "*.go"))
		if err != nil || len(paths) == 0 {
			t.Fatalf("the record lacks the example %s: %v", example, err)
		}

		positions := token.NewFileSet()
		files := make([]*ast.File, len(paths))
		for i, path := range paths {
			if files[i], err = parser.ParseFile(positions, path, nil, parser.SkipObjectResolution); err != nil {
				t.Fatal(err)
			}
		}

		checker := types.Config{Importer: treeOf(t)}
		if _, err = checker.Check("main", positions, files, nil); err != nil {
			t.Errorf("the example %s of the previous release does not compile any more: %v", example, err)
		}
	}
}

func recordExample(t *testing.T, example string) {
	t.Helper()
	sources, err := build.ImportDir(filepath.Join("..", "..", "examples", example), 0)
	if err != nil {
		t.Fatal(err)
	}

	for _, name := range sources.GoFiles {
		writeRecord(t, filepath.Join(*record, "programs", example, name), readDoc(t, "examples/"+example+"/"+name))
	}
}
