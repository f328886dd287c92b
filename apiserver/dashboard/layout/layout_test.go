package layout

import (
	"image"
	"math/rand/v2"
	"reflect"
	"testing"
)

// An Edge is {From, To} by index, so the chain is 2 → 0 → 1. It needs only one of the 3 columns that Arrange may use.
func TestAChainIsAStraightLine(t *testing.T) {
	p := Arrange([]Node{{Height: 50}, {Height: 90}, {Height: 50}}, []Edge{{2, 0}, {0, 1}}, 3)
	if p.Size.X != BoxWidth+2*margin {
		t.Errorf("the width is %d, want one column", p.Size.X)
	}
	for _, path := range p.Paths {
		if len(path) != 2 || path[0].Y >= path[1].Y {
			t.Errorf("%s does not go straight down", path)
		}
	}
}

// With 1 column, the edges must pass the boxes in a lane, a vertical strip beside the column.
func TestEdgesFromOneNodeShareALane(t *testing.T) {
	nodes, edges := []Node{{Height: 50}}, []Edge{}
	for i := range 30 {
		nodes, edges = append(nodes, Node{Height: 50}), append(edges, Edge{0, i + 1})
	}
	if width := Arrange(nodes, edges, 1).Size.X; width != BoxWidth+2*margin+laneOffset(0) {
		t.Errorf("the width is %d, want one column and one lane", width)
	}
}

// The random graphs have cycles, loops and unconnected parts.
func TestNothingOverlaps(t *testing.T) {
	for seed := range uint64(500) {
		random := rand.New(rand.NewPCG(seed, 0))
		nodes, edges := make([]Node, 1+random.IntN(20)), make([]Edge, random.IntN(30))
		for i := range nodes {
			// A random height, with or without a label.
			nodes[i] = Node{40 + random.IntN(100), random.IntN(2) == 0}
		}
		for i := range edges {
			edges[i] = Edge{random.IntN(len(nodes)), random.IntN(len(nodes))}
		}
		columns := 1 + random.IntN(4)
		p := Arrange(nodes, edges, columns)
		if !reflect.DeepEqual(p, Arrange(nodes, edges, columns)) {
			t.Fatalf("seed %d: the layout is not deterministic", seed)
		}
		checkFree := func(r image.Rectangle, boxes []image.Rectangle) {
			if !r.In(image.Rectangle{Max: p.Size}) {
				t.Fatalf("seed %d: %v is outside the picture", seed, r)
			}
			for _, box := range boxes {
				if r.Overlaps(box.Inset(1)) {
					t.Fatalf("seed %d: %v overlaps the box %v", seed, r, box)
				}
			}
		}
		for i, box := range p.Boxes {
			checkFree(box, p.Boxes[:i])
		}
		for i, path := range p.Paths {
			if to := edges[i].To; nodes[to].Labelled {
				checkFree(p.Labels[to], p.Boxes)
			}
			for j := range path[1:] {
				checkFree(image.Rectangle{Min: path[j], Max: path[j+1]}.Canon().Inset(-1), p.Boxes)
			}
		}
	}
}
