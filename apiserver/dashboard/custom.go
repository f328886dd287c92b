package dashboard

import (
	"context"

	apiextensionsv1 "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"
	"k8s.io/apiextensions-apiserver/pkg/registry/customresource/tableconvertor"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// defaultCustomColumns is used if a CRD has no additionalPrinterColumns.
var defaultCustomColumns = []apiextensionsv1.CustomResourceColumnDefinition{{Name: "Age", Type: "date", JSONPath: ".metadata.creationTimestamp"}}

// customRow returns a table of one object with the columns of its CRD.
func (p *Page) customRow(c *api.Custom) (*metav1.Table, error) {
	columns := defaultCustomColumns
	if d := journal.GetOrSkip[*apiextensionsv1.CustomResourceDefinition](p.Hub, "", c.Resource); d != nil {
		for _, v := range d.Spec.Versions {
			if v.Name == c.GroupVersionKind().Version && len(v.AdditionalPrinterColumns) > 0 {
				columns = v.AdditionalPrinterColumns
			}
		}
	}
	table, err := tableconvertor.New(columns)
	if err != nil {
		return nil, err
	}
	return table.ConvertToTable(context.Background(), c, nil)
}
