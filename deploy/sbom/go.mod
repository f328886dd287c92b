// sbom writes a release's software bill of materials. deploy/release runs it.
module github.com/troupe-sh/troupe/deploy/sbom

go 1.26.7

require (
	github.com/CycloneDX/cyclonedx-go v0.9.3
	github.com/package-url/packageurl-go v0.1.3
)
