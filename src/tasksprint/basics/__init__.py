"""Small modules that several layers share: encoding, names, units, atomic files, membership and warnings."""
