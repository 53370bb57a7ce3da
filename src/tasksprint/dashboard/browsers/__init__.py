"""Clients that compute in web browsers: each open page joins the cluster, and its web workers are the nodes.

Each page's client is an ordinary `client.Agent` that runs in the web server's process. Only the client's nodes, which
are JavaScript programs, run in the page. Anyone who has the address may open it, so its results cannot be
trusted. Such a client therefore gets only tasks that require the label `browser`, and those must have a quorum.
"""
