package dashboard

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"google.golang.org/grpc/status"

	"github.com/troupe-sh/troupe/messages"
)

// listImages is the page of the images that were pushed to the cluster, newest first.
func (p *Page) listImages(r *http.Request) view {
	params := r.URL.Query()
	t := table{Caption: "Pushed images", Empty: noneFound("pushed images", params.Get("q")), Columns: []column{
		{Name: "Image"}, {Name: "Architecture"}, {Name: "ID"}, {Name: "Size", Class: "number"}, {Name: "In use"}, {Name: "Pushed", Class: "nowrap"},
	}}
	ctx, cancel := context.WithTimeout(r.Context(), 4*nodeTimeout)
	defer cancel()
	all, err := messages.NewImagesClient(p.Calls).ListClusterImages(ctx, &messages.ListClusterImages{})
	if err != nil {
		t.Empty = "Cannot list the images: " + status.Convert(err).Message()
	}
	search := searchWords(params.Get("q"))
	found := slices.DeleteFunc(all.GetImages(), func(m *messages.ClusterImage) bool { return !matches(search, m.Name, m.Architecture, m.Id) })
	slices.SortStableFunc(found, compareBy(func(m *messages.ClusterImage) int64 { return -m.Loaded.GetSeconds() }))
	shown, pages := paginate(imagesPage, params, found)
	for _, m := range shown {
		_, id, _ := strings.Cut(m.Id, ":") // without "sha256:"
		inUse := "no"
		if m.InUse {
			inUse = "yes"
		}
		t.Rows = append(t.Rows, []cell{textItems([]string{m.Name}), {Text: m.Architecture}, {Text: fmt.Sprintf("%.12s", id)}, {Text: formatBytes(m.Size)}, {Text: inUse}, timeCell(m.Loaded.AsTime())})
	}
	return view{"list", t.Caption, list{Search: params.Get("q"), Hint: "name, architecture or ID", Table: t, Pages: pages}}
}
