package io.idemd.spring;

import java.io.IOException;
import java.io.InputStream;
import java.lang.reflect.Field;
import java.lang.reflect.Method;
import java.util.HashSet;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import org.springframework.aop.support.AopUtils;
import org.springframework.asm.ClassReader;
import org.springframework.asm.ClassVisitor;
import org.springframework.asm.Handle;
import org.springframework.asm.MethodVisitor;
import org.springframework.asm.Opcodes;
import org.springframework.asm.SpringAsmInfo;
import org.springframework.util.Assert;

/** Searches a bean's bytecode for calls of a covered method. Such calls bypass the proxy. */
final class SelfCalls {
    private final Map<String, Class<?>> hierarchy = new LinkedHashMap<>();
    private final Set<String> signatures = new HashSet<>();
    private final Set<String> fieldTypes = new HashSet<>();
    private final Set<String> scanned = new HashSet<>();

    private SelfCalls(Method covered, Class<?> type) {
        IdempotentMethods.hierarchy(type)
                .forEach(member -> hierarchy.put(member.getName().replace('.', '/'), member));
        for (Class<?> member : hierarchy.values()) {
            for (Method method : member.getDeclaredMethods()) {
                if (method.getName().equals(covered.getName())
                        && AopUtils.getMostSpecificMethod(method, type).equals(covered)) {
                    signatures.add(method.getName() + org.springframework.asm.Type.getMethodDescriptor(method));
                }
            }
            for (Field field : member.getDeclaredFields()) {
                fieldTypes.addAll(List.of(field.getGenericType().getTypeName().split("[<>, \\[]")));
            }
        }
    }

    /** Throws if the class, a supertype or one of their nested classes calls the method. */
    static void reject(Method covered, Class<?> type) {
        var search = new SelfCalls(covered, type);
        search.hierarchy.forEach(search::scan);
    }

    private void scan(String className, Class<?> member) {
        if (!scanned.add(className)) {
            return;
        }
        try (InputStream bytes = member.getResourceAsStream("/" + className + ".class")) {
            new ClassReader(bytes).accept(new Scanner(className, member), ClassReader.SKIP_DEBUG);
        } catch (IOException e) {
            throw new IllegalArgumentException("The starter cannot read the class file of " + className + ".", e);
        }
    }

    /** Scans a member of the hierarchy, or a class inside that member. */
    private final class Scanner extends ClassVisitor {
        private final String className;
        private final Class<?> member;

        Scanner(String className, Class<?> member) {
            super(SpringAsmInfo.ASM_VERSION);
            this.className = className;
            this.member = member;
        }

        @Override
        public void visitInnerClass(String name, String outer, String simpleName, int access) {
            if (name.startsWith(className + "$")) {
                scan(name, member);
            }
        }

        @Override
        public MethodVisitor visitMethod(
                int access, String caller, String callerDescriptor, String generics, String[] exceptions) {
            if ((access & Opcodes.ACC_BRIDGE) != 0) {
                return null;
            }
            return new MethodVisitor(api) {
                @Override
                public void visitMethodInsn(
                        int opcode, String owner, String name, String descriptor, boolean isInterface) {
                    // An override that calls super is already inside the advice.
                    if (opcode != Opcodes.INVOKESPECIAL || !signatures.contains(caller + callerDescriptor)) {
                        check(caller, owner, name + descriptor);
                    }
                }

                @Override
                public void visitInvokeDynamicInsn(
                        String name, String descriptor, Handle bootstrap, Object... arguments) {
                    for (Object argument : arguments) {
                        if (argument instanceof Handle reference) {
                            check(caller, reference.getOwner(), reference.getName() + reference.getDesc());
                        }
                    }
                }
            };
        }

        private void check(String caller, String owner, String signature) {
            Class<?> receiver = hierarchy.get(owner);
            if (receiver == null || !signatures.contains(signature)) {
                return;
            }
            // A decorator calls the same interface on another object, which it keeps in a field.
            boolean isDelegate =
                    receiver.isInterface() && !member.isInterface() && fieldTypes.contains(receiver.getName());
            Assert.isTrue(
                    isDelegate,
                    "Its own class calls it in %s.%s, which can bypass the proxy."
                                    .formatted(className.replace('/', '.'), caller)
                            + " Move one method to another bean. If the call uses the proxy, set checkSelfCalls = false.");
        }
    }
}
