package io.idemd.spring;

import java.lang.reflect.Method;
import java.util.Collection;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.stream.Stream;
import org.springframework.core.ResolvableType;
import org.springframework.expression.spel.SpelNode;
import org.springframework.expression.spel.ast.CompoundExpression;
import org.springframework.expression.spel.ast.MethodReference;
import org.springframework.expression.spel.ast.PropertyOrFieldReference;
import org.springframework.expression.spel.ast.VariableReference;
import org.springframework.util.ClassUtils;
import org.springframework.util.StringUtils;

/** Finds the declared type of an expression such as {@code #order.card}, so that a wrong one fails the start. */
final class DeclaredTypes {
    private DeclaredTypes() {}

    /** Returns Object unless the expression is a parameter, followed only by getters or public fields. */
    static Class<?> of(SpelNode node, Map<String, ResolvableType> parameters) {
        boolean isPath = node instanceof CompoundExpression;
        SpelNode first = isPath ? node.getChild(0) : node;
        if (!(first instanceof VariableReference)) {
            return Object.class;
        }
        ResolvableType type = parameters.get(first.toStringAST().substring(1));
        for (int i = 1; isPath && i < node.getChildCount(); i++) {
            type = member(type, node.getChild(i));
        }
        return ClassUtils.resolvePrimitiveIfNecessary(type.toClass());
    }

    /** Returns whether a value of the declared type can be an instance of an accepted class. */
    static boolean canBe(Class<?> declared, List<Class<?>> accepted) {
        // An enum can implement any interface, but a list or a map is never meant as one.
        boolean canBeEnum = declared.isInterface() && !Signatures.isAny(declared, Collection.class, Map.class);
        return canBeEnum && accepted.contains(Enum.class)
                || accepted.stream()
                        .anyMatch(type -> type.isAssignableFrom(declared) || declared.isAssignableFrom(type));
    }

    private static ResolvableType member(ResolvableType owner, SpelNode node) {
        if (node instanceof MethodReference call && call.getChildCount() == 0) {
            return result(owner, call.getName());
        }
        if (node instanceof PropertyOrFieldReference property) {
            String name = property.getName();
            ResolvableType getter =
                    result(owner, "get" + StringUtils.capitalize(name), "is" + StringUtils.capitalize(name), name);
            return getter != ResolvableType.NONE ? getter : field(owner, name);
        }
        return ResolvableType.NONE;
    }

    private static ResolvableType result(ResolvableType owner, String... names) {
        return Stream.of(names)
                .<Method>map(name -> ClassUtils.getMethodIfAvailable(owner.toClass(), name, new Class<?>[0]))
                .filter(Objects::nonNull)
                .findFirst()
                .map(method ->
                        ResolvableType.forType(method.getGenericReturnType(), owner.as(method.getDeclaringClass())))
                .orElse(ResolvableType.NONE);
    }

    private static ResolvableType field(ResolvableType owner, String name) {
        try {
            return ResolvableType.forField(owner.toClass().getField(name), owner);
        } catch (NoSuchFieldException e) {
            return ResolvableType.NONE;
        }
    }
}
