"""Word count: `map` tasks count the words in file ranges, `reduce` tasks merge the counts, and `top` ranks them.

The result depends only on the contents of the files. It does not depend on how they are split, on the number of
machines, or on failures. A file that changed after it was listed fails the task that reads it.

`command` builds the arguments, and `scheduler` and `node` are the two programs.
"""
