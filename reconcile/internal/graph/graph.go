// Package graph follows the references between stacks or services.
package graph

import "slices"

// Reach returns the start names and all that next leads to from them, each once and the nearest first.
func Reach(start []string, next func(name string) []string) (reached []string) {
	isSeen := map[string]bool{}
	for queue := slices.Clone(start); len(queue) > 0; queue = queue[1:] {
		if name := queue[0]; !isSeen[name] {
			isSeen[name] = true
			reached = append(reached, name)
			queue = append(queue, next(name)...)
		}
	}
	return reached
}
