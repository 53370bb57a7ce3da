"""A root finder that locates all roots of a function or system of equations in a region, without initial guesses.

Guarantees: the same seed and budget give byte-identical output, regardless of the number of clients and the order in
which tasks finish. The number of evaluations never exceeds the budget. A point is reported as a root only if the
residual there is negligible compared with its surroundings, which excludes poles, jumps and near misses.

Structure: `expression` compiles formulas to vectorised numpy calls without using eval. `problem` describes the
equations and the search region. `tasks` holds pure functions of (arguments, inputs, seed), and `search` is the state
machine that plans the next tasks from their results. `command` runs both in one process, and `scheduler` and `node` run
them on a cluster.

Terms used in this package:

- search region (`box` in the code and the options): a lower and an upper bound for each unknown.
- subregion (`cell` in the code): a piece of the search region that one task explores in each round.
- residual: the values of the equations at a point. Its norm, |f|, is called `size` in the code.
- unit coordinates: coordinates in which the search region is [0, 1]^d. A distance along an axis is then a fraction of
  the region's width along that axis.
- polish: local numerical refinement of a promising point into a root.
- allowance: the number of evaluations that a task may use.
- noise level (`quiet` in saved state): the residual below which a value counts as rounding error.
- sighting: one occasion on which the search reached a given root.
- open cluster: a location with a small residual that has not been confirmed as a root yet.
- continuum: a curve, surface or region of zeros, as opposed to isolated roots.
"""
