// Package layout arranges a directed graph from top to bottom, on a grid with a limited number of
// columns, so that the picture fits a screen of any width. Edges run between the boxes and never through one.
//
// [Arrange] works in four steps, each of which uses only the results of the earlier ones:
//
//  1. Cells. In topological order, each node takes the nearest free cell below its lowest predecessor. A node
//     without one starts from the middle of the top row. A full row overflows into the next, so only an edge
//     that closes a cycle leads upward.
//  2. Lanes. An edge runs down its target's column, unless a box is in the way or the edge leads upward. Then it
//     takes a lane, a vertical track in a gutter of that column: on the left to go down, on the right to go up.
//     The edges from one node through one gutter are a bundle, and share a lane.
//  3. Pixels. A column is as wide as a box and its gutters. A row is as high as its tallest box, with space above
//     for labels and arrows, and space below in which edges change columns.
//  4. Paths. An edge leaves the bottom of its source, slopes to its target's column or its lane, and enters the top
//     of its target. From a lane, it turns in at the height of the label.
package layout

import (
	"image"
	"slices"
)

// Sizes in pixels.
const (
	BoxWidth    = 288
	LabelHeight = 22

	arrowHeight = 14 // between a label and its box
	curveHeight = 36 // below a row with an edge that leaves its column
	stemHeight  = 12 // below any other row
	laneWidth   = 8
	columnGap   = 24
	margin      = 4
)

// Node is a box to place.
type Node struct {
	Height   int
	Labelled bool // it has a label above it, where its incoming edges meet
}

// Edge connects two nodes, given by their indexes. Cycles are allowed.
type Edge struct{ From, To int }

// Picture is the result of [Arrange]. Its slices are in the order of the input.
type Picture struct {
	Size   image.Point
	Boxes  []image.Rectangle
	Labels []image.Rectangle // the space for each node's label
	Paths  []Path            // each ends at the middle of a box's top
}

// Arrange places nodes in at most the given number of columns. The target of a node's first edge
// goes directly below that node if there is space.
func Arrange(nodes []Node, edges []Edge, columns int) Picture {
	if len(nodes) == 0 {
		return Picture{}
	}
	g := grid{nodes: nodes, edges: edges, cells: make([]cell, len(nodes)), taken: map[cell]bool{}}
	g.assignCells(columns)
	g.assignLanes()
	picture := Picture{Size: image.Pt(g.measureColumns(), g.measureRows())}
	for i := range nodes {
		picture.Boxes = append(picture.Boxes, g.box(i))
		picture.Labels = append(picture.Labels, g.label(i))
	}
	for _, e := range edges {
		picture.Paths = append(picture.Paths, g.path(e))
	}
	return picture
}

type cell struct{ row, column int }

// row holds the vertical positions of a row.
type row struct {
	top, bottom int // of the tallest box
	end         int // of the space for outgoing edges
}

type grid struct {
	nodes []Node
	edges []Edge
	cells []cell // by node
	taken map[cell]bool
	lanes map[bundle]int // the position within the gutter
	lefts map[int]int    // by column
	rows  []row
}

// topologicalOrder sorts the nodes depth first. Only an edge that closes a cycle points backwards in the result.
func (g *grid) topologicalOrder() (order []int) {
	visited := make([]bool, len(g.nodes))
	var visit func(int)
	visit = func(node int) {
		if visited[node] {
			return
		}
		visited[node] = true
		for _, e := range slices.Backward(g.edges) {
			if e.From == node {
				visit(e.To)
			}
		}
		order = append(order, node)
	}
	for node := range slices.Backward(g.nodes) {
		if g.isSource(node) {
			visit(node)
		}
	}
	for node := range g.nodes { // cycles without an entry
		visit(node)
	}
	slices.Reverse(order)
	return order
}

func (g *grid) isSource(node int) bool {
	return !slices.ContainsFunc(g.edges, func(e Edge) bool { return e.To == node })
}

// assignCells sets g.cells and g.taken.
func (g *grid) assignCells(columns int) {
	placed := make([]bool, len(g.nodes))
	for _, node := range g.topologicalOrder() {
		wanted := cell{column: (columns - 1) / 2}
		for _, e := range g.edges {
			if from := g.cells[e.From]; e.To == node && placed[e.From] && from.row >= wanted.row {
				wanted = cell{from.row + 1, from.column}
			}
		}
		g.cells[node] = g.nearestFree(wanted, columns)
		g.taken[g.cells[node]] = true
		placed[node] = true
	}
}

func (g *grid) nearestFree(wanted cell, columns int) cell {
	for row := wanted.row; ; row++ {
		for distance := range columns {
			for _, column := range []int{wanted.column + distance, wanted.column - distance} {
				if c := (cell{row, column}); column >= 0 && column < columns && !g.taken[c] {
					return c
				}
			}
		}
	}
}

// measureColumns sets g.lefts, and returns the picture's width.
func (g *grid) measureColumns() int {
	first, last := g.cells[0].column, 0
	for _, c := range g.cells {
		first, last = min(first, c.column), max(last, c.column)
	}
	g.lefts = map[int]int{}
	x := margin
	for column := first; column <= last; column++ {
		g.lefts[column] = x + g.gutterWidth(gutter{column: column})
		x = g.lefts[column] + BoxWidth + g.gutterWidth(gutter{column: column, upward: true}) + columnGap
	}
	return x - columnGap + margin
}

// measureRows sets g.rows, and returns the picture's height.
func (g *grid) measureRows() int {
	count := 0
	for _, c := range g.cells {
		count = max(count, c.row+1)
	}
	above, height, below := make([]int, count), make([]int, count), make([]int, count)
	for i, c := range g.cells {
		height[c.row] = max(height[c.row], g.nodes[i].Height)
	}
	for _, e := range g.edges {
		from, to := g.cells[e.From], g.cells[e.To]
		_, inLane := g.bundleOf(e)
		above[to.row] = max(above[to.row], arrowHeight)
		if inLane || g.nodes[e.To].Labelled {
			above[to.row] = arrowHeight + LabelHeight
		}
		if inLane || from.column != to.column {
			below[from.row] = curveHeight
		}
	}
	y := margin
	for i := range count {
		r := row{top: y + above[i]}
		r.bottom = r.top + height[i]
		r.end = r.bottom + max(below[i], stemHeight)
		g.rows = append(g.rows, r)
		y = r.end
	}
	return y
}

func (g *grid) box(node int) image.Rectangle {
	left, top := g.lefts[g.cells[node].column], g.rows[g.cells[node].row].top
	return image.Rect(left, top, left+BoxWidth, top+g.nodes[node].Height)
}

func (g *grid) label(node int) image.Rectangle {
	box := g.box(node)
	bottom := box.Min.Y - arrowHeight
	return image.Rect(box.Min.X+laneWidth, bottom-LabelHeight, box.Max.X-laneWidth, bottom)
}
