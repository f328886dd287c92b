package dashboard

import (
	"net/http"
	"strings"
)

// find is the page of all objects whose name contains the words of a search.
type find struct {
	Search string
	Groups []kindMatches
}

type kindMatches struct {
	Kind, Link string
	Count      int
	Names      []cell
}

const maxFound = 10 // of each kind

func (p *Page) find(r *http.Request) (view, error) {
	text := strings.TrimSpace(r.URL.Query().Get("q"))
	f := find{Search: text}
	search := searchWords(text)
	for _, k := range p.Hub.Kinds() {
		if len(search) == 0 || k.Kind == "Event" {
			continue
		}
		resource := k.GroupResource().String()
		g := kindMatches{Kind: plural(k), Link: pageURL(resource, "q", text)}
		for _, r := range p.Hub.List(resource, "") {
			if !matches(search, r.Key.Namespace+"/"+r.Key.Name) {
				continue
			}
			g.Count++
			if g.Count <= maxFound {
				g.Names = append(g.Names, cell{Text: r.Key.Name, Link: linkTo(r.Key), More: r.Key.Namespace})
			}
		}
		if g.Count > 0 {
			f.Groups = append(f.Groups, g)
		}
	}
	return view{"find", "Search: " + text, f}, nil
}
