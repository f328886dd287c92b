package customresources

import (
	"strconv"
	"strings"

	"k8s.io/apiextensions-apiserver/pkg/apihelpers"
	apiextensionsv1 "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// definition is a stored CRD. Only its outline, the CRD without its schemas, is decoded.
type definition struct {
	record  *journal.Record
	outline *apiextensionsv1.CustomResourceDefinition
	// revision changes with the spec and the accepted names, and is the same on every server.
	revision string
}

func lookupCRD(state *journal.State, name string) (definition, bool) {
	record, ok := state.Get(api.Key{Resource: api.Definitions, Name: name})
	if !ok {
		return definition{}, false
	}
	return definitionOf(state, record)
}

func definitionOf(state *journal.State, record *journal.Record) (definition, bool) {
	outline := record.Outline()
	if outline == nil {
		return definition{}, false
	}
	names := &outline.Status.AcceptedNames
	revision := strings.Join([]string{
		strconv.FormatUint(state.Incarnation(), 10), // generations repeat after a restore from a snapshot
		string(outline.UID), strconv.FormatInt(outline.Generation, 10),
		names.Plural, names.Singular, names.Kind, names.ListKind,
	}, "/")
	return definition{record: record, outline: outline, revision: revision}, true
}

// withSchemas decodes the CRD with its schemas. The result is shared, and must not be modified.
func (d definition) withSchemas() (*apiextensionsv1.CustomResourceDefinition, error) {
	return journal.Decode[*apiextensionsv1.CustomResourceDefinition](d.record)
}

func (d definition) established() bool {
	return apihelpers.IsCRDConditionTrue(d.outline, apiextensionsv1.Established)
}

// serves reports whether the CRD accepts requests for a version.
func (d definition) serves(version string) bool {
	return apihelpers.HasServedCRDVersion(d.outline, version) &&
		(apihelpers.IsCRDConditionTrue(d.outline, apiextensionsv1.NamesAccepted) || d.established())
}
