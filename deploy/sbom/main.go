// Command sbom prints one CycloneDX document for several Go programs, from the module lists that the linker
// stored in them. The document has no time or serial number, so the same programs give the same bytes.
//
//	sbom VERSION PROGRAM...
package main

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"debug/buildinfo"
	"fmt"
	"log"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	cdx "github.com/CycloneDX/cyclonedx-go"
	"github.com/package-url/packageurl-go"
)

func main() {
	log.SetFlags(0)
	log.SetPrefix("deploy/sbom: ")
	if len(os.Args) < 3 {
		log.Fatal("usage: sbom VERSION PROGRAM...")
	}
	bom, err := describeRelease(os.Args[1], os.Args[2:])
	if err != nil {
		log.Fatal(err)
	}
	if err := cdx.NewBOMEncoder(os.Stdout, cdx.BOMFileFormatJSON).SetPretty(true).Encode(bom); err != nil {
		log.Fatal(err)
	}
}

func describeRelease(version string, files []string) (*cdx.BOM, error) {
	release := describeModule("github.com/troupe-sh/troupe", version)
	release.Type = cdx.ComponentTypeApplication
	release.Licenses = &cdx.Licenses{{License: &cdx.License{ID: "Apache-2.0"}}}

	var programs []cdx.Component
	var graph []cdx.Dependency
	components := map[string]cdx.Component{}
	for _, file := range files {
		program, modules, err := describeProgram(file, version)
		if err != nil {
			return nil, err
		}
		programs, graph = append(programs, program), append(graph, dependsOn(program, modules))
		for _, c := range append(modules, program) {
			components[c.BOMRef] = c
		}
	}

	bom := cdx.NewBOM()
	bom.Metadata = &cdx.Metadata{Component: &release}
	bom.Components = new(slices.SortedFunc(maps.Values(components), func(a, b cdx.Component) int { return cmp.Compare(a.BOMRef, b.BOMRef) }))
	bom.Dependencies = new(append(graph, dependsOn(release, programs)))
	return bom, nil
}

func describeProgram(file, version string) (program cdx.Component, modules []cdx.Component, err error) {
	data, err := os.ReadFile(file)
	if err != nil {
		return program, nil, err
	}
	info, err := buildinfo.Read(bytes.NewReader(data))
	if err != nil {
		return program, nil, fmt.Errorf("read the modules of %s: %w", file, err)
	}
	// Vulnerability databases list Go itself as the module stdlib.
	modules = append(modules, describeModule("stdlib", "v"+strings.TrimPrefix(info.GoVersion, "go")))
	for _, required := range info.Deps {
		linked := cmp.Or(required.Replace, required)
		modules = append(modules, describeModule(linked.Path, linked.Version))
	}
	name := filepath.Base(file)
	return cdx.Component{
		BOMRef: "bin/" + name, Type: cdx.ComponentTypeApplication, Name: name, Version: version,
		Hashes: &[]cdx.Hash{{Algorithm: cdx.HashAlgoSHA256, Value: fmt.Sprintf("%x", sha256.Sum256(data))}},
	}, modules, nil
}

func describeModule(module, version string) cdx.Component {
	namespace, name := path.Split(module)
	url := packageurl.NewPackageURL(packageurl.TypeGolang, strings.TrimSuffix(namespace, "/"), name, version, nil, "").ToString()
	return cdx.Component{BOMRef: url, Type: cdx.ComponentTypeLibrary, Name: module, Version: version, PackageURL: url}
}

func dependsOn(whole cdx.Component, parts []cdx.Component) cdx.Dependency {
	var refs []string
	for _, part := range parts {
		refs = append(refs, part.BOMRef)
	}
	return cdx.Dependency{Ref: whole.BOMRef, Dependencies: &refs}
}
